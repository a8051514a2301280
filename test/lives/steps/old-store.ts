/** A MinIO that goes on being used while it is imported, more than once. */
import { ANYONE } from "../access-table.ts";
import type { Dice } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { newBucket, noteObject, type StoredObject } from "../notes.ts";
import { patiently, send } from "../requests.ts";
import { isRefused } from "../shell.ts";
import { IMPORTED_USER, noteBucket } from "./buckets.ts";
import { makeContent, pickKey } from "./objects.ts";

const URL = "http://127.0.3.1:9000";
const [ROOT, PASSWORD] = ["old-root", "old-password"];
const BUCKET = "old-files";
/** The contents of the old store have names that begin like this. */
const CONTENT = "old";
const USER = { accessKey: IMPORTED_USER, secretKey: "an-old-secret" };

const oldStore = () => ({
  isRunning: false,
  isPublic: false,
  objects: new Map<string, StoredObject>(),
  /** The notes of the cluster that has imported it. A restore replaces those. */
  importedInto: null as object | null,
});
type OldStore = ReturnType<typeof oldStore>;

async function putOld(life: Life, dice: Dice, store: OldStore): Promise<void> {
  const [place, content] = [`${BUCKET}/${pickKey(dice)}`, await makeContent(life, dice, CONTENT)];
  await life.east.must(`mc cp -q --attr content=${content} files/${content} old/${place}`);
  store.objects.set(place, { content, isEncrypted: false, isStandard: false });
}

async function running(life: Life, dice: Dice): Promise<OldStore> {
  const store = life.state(oldStore);
  if (store.isRunning) return store;
  const { east, shell } = life;
  const variables = `MINIO_ROOT_USER=${ROOT} MINIO_ROOT_PASSWORD=${PASSWORD} MINIO_BROWSER=off`;
  await east.must(
    `disk old; start old env ${variables} minio server old --address ${URL.slice("http://".length)}`,
  );
  await patiently(
    () => send(`${URL}/minio/health/cluster`),
    ({ status }) => status === 200,
  );
  await shell.run(`export MC_HOST_old=${URL.replace("//", `//${ROOT}:${PASSWORD}@`)}`);
  await east.must(`eventually mc mb old/${BUCKET}`);
  await east.must(`mc admin user add old ${USER.accessKey} ${USER.secretKey}`);
  await east.must(
    `mc admin policy attach old ${dice.pick("policy", ["readonly", "readwrite"])} --user ${USER.accessKey}`,
  );
  store.isPublic = dice.chance("public", 0.5);
  if (store.isPublic) await east.must(`mc anonymous set download old/${BUCKET}`);
  await putOld(life, dice, store);
  store.isRunning = true;
  return store;
}

export const importSteps: readonly Step[] = [
  {
    name: "import the old store",
    prepares: true,
    commands: ["s3 import"],
    weight: 3,
    async run(life, dice) {
      const store = await running(life, dice);
      const { notes, access } = life;
      const ran = await life.shell.run(
        `AWS_ACCESS_KEY_ID=${ROOT} AWS_SECRET_ACCESS_KEY=${PASSWORD} cairn s3 import ${URL} --timeout 40s --yes`,
      );
      if (isRefused(ran)) return;
      const wasThere = notes.buckets.has(BUCKET);
      if (!wasThere) noteBucket(life, BUCKET, newBucket());
      // The line names what the old store allows once. What was closed here since then stays closed.
      if (store.importedInto !== notes) {
        if (life.credentialsOf(USER.accessKey).length === 0)
          life.addCredential(USER.accessKey, USER);
        notes.principals.set(USER.accessKey, { kind: "user", word: USER.accessKey });
        access.grant({ holder: USER.accessKey, prefix: `${BUCKET}/` });
        if (store.isPublic) access.grant({ holder: ANYONE, prefix: `${BUCKET}/`, rights: "rl" });
      }
      store.importedInto = notes;
      for (const [place, object] of store.objects)
        noteObject(notes, place, object, !wasThere && ran.status === 0);
      // An import removes its copy of a version that the old store has replaced.
      const versions = notes.buckets.get(BUCKET)?.olderVersions ?? new Set<string>();
      for (const version of versions) if (version.includes(` ${CONTENT}`)) versions.delete(version);
    },
  },
  {
    name: "write to the old store",
    commands: [],
    run: async (life, dice) => putOld(life, dice, await running(life, dice)),
  },
];
