/** Version numbers after a recovery, and the S3 stamps that are made from them. */
import { expect, test } from "bun:test";
import { CLIENT, nodeId } from "../../src/engine/base/ids.ts";
import {
  CLOCK_VERSIONS_FROM,
  PLAIN_VERSIONS_END,
  versionJumpFrom,
} from "../../src/engine/paxos/cluster/version-jump.ts";
import { evaluate } from "../../src/engine/paxos/services/services.ts";
import type { View } from "../../src/engine/paxos/services/view.ts";
import { commands } from "../../src/engine/s3/metadata/commands.ts";
import { parseStampId, stampId, stampOf, versionOf } from "../../src/engine/s3/metadata/schema.ts";
import { s3Service } from "../../src/engine/s3/metadata/service.ts";

const NOW_MS = Date.parse("2027-03-01");
const DAY_MS = 86_400_000;

test("a second recovery from the same data begins above a day of 10,000 versions a second", () => {
  const first = versionJumpFrom(77, NOW_MS, true);
  const second = versionJumpFrom(77, NOW_MS + DAY_MS, true);
  expect([first.isFromClock, second.isFromClock]).toEqual([true, true]);
  expect(second.version).toBeGreaterThan(first.version + 10 * DAY_MS);
});

test("a clock that is behind gives a fixed jump, and says so", () => {
  const { version } = versionJumpFrom(77, NOW_MS, true);
  expect(versionJumpFrom(version, NOW_MS - DAY_MS, true)).toEqual({
    version: version + 1e10,
    isFromClock: false,
  });
  expect(versionJumpFrom(77, 0, true)).toEqual({ version: 77 + 1e10, isFromClock: false });
});

test("stamps rise over a monthly recovery for 45 years, and give their versions back", () => {
  let [version, before] = [6e10, stampOf(6e10, 65_535)!];
  for (let month = 0; month < 45 * 12; month++) {
    version = versionJumpFrom(version, NOW_MS + month * 30 * DAY_MS, true).version;
    for (const stamp of [stampOf(version, 0)!, stampOf(version, 127)!, stampOf(++version, 0)!]) {
      expect(stamp).toBeGreaterThan(before);
      expect(parseStampId(stampId(stamp))).toBe(stamp);
      before = stamp;
    }
    expect(versionOf(before)).toBe(version);
  }
});

const EMPTY: View = { get: () => null, range: () => [] };
const boots = (count: number, version: number): ReturnType<typeof evaluate> =>
  evaluate(
    [s3Service],
    Array.from({ length: count }, (_, id) => ({
      id,
      isForwarded: false,
      deadlineMs: 0,
      from: CLIENT,
      body: {
        kind: "table.command",
        body: commands.encode({ kind: "boot", node: nodeId(`n${id}`) }),
      },
    })),
    EMPTY,
    version,
  );

test("a version from the clock takes only as many S3 commands as it has stamps", () => {
  expect(boots(200, 5).left).toHaveLength(0);
  expect(boots(200, CLOCK_VERSIONS_FROM).left).toHaveLength(72);
});

test("S3 refuses to write at a version that has no stamps", () => {
  const { version } = versionJumpFrom(PLAIN_VERSIONS_END, NOW_MS, true);
  for (const each of [version, versionJumpFrom(1, Date.parse("2080-01-01"), true).version])
    expect(boots(1, each)).toMatchObject({
      operations: [],
      outcomes: [{ body: { kind: "refused", code: "NOT_ALLOWED" } }],
    });
});
