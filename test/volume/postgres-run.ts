/** The experiment `volume-postgres`: PostgreSQL commits rows while the owner is stopped, killed and paused. */
import { Database } from "./database.ts";
import { MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

const SIGNALS = ["SIGTERM", "SIGKILL", "SIGSTOP"] as const;

/** Throws if a commit fails, a committed row is gone, or a checksum or the file system is damaged. */
export async function runPostgres(rounds: number): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  await using database = new Database();
  await cluster.create("db", 512 * MIB, "abc");
  await database.create(cluster.uri("c", "db"));
  for (let at = 0; at < rounds * SIGNALS.length; at++) {
    await database.advance();
    await cluster.signal(await cluster.moveOwnerAway("db", "c"), SIGNALS[at % SIGNALS.length]!);
    await database.advance();
    await cluster.startAll();
  }
  await database.stop();
  await database.check(cluster.uri("a", "db"));
  return [
    `all ${database.committed.length} committed rows are there after ${rounds} stops, kills and pauses each of the owner`,
    "no commit failed, and e2fsck -fn is clean",
  ];
}
