/**
 * What a person gets from `cairn up` on a terminal, and from `cairn env` in a shell.
 */
import { expect, test } from "bun:test";
import { statusOf } from "../admin/made-up.ts";
import { cairn, emptyFolder, shell } from "../cli/run-cairn.ts";
import { openScreen } from "../repl/screen.ts";

test("on a terminal `up` prints a summary, and `env` the variables of `up --run`", async () => {
  const up = ["up", "--nodes", "1", "--no-merge", "--data", "it's here"];
  await using screen = await openScreen(up);
  const shown = await screen.type("", "cairn kv put motd hello");
  const options = { folder: screen.folder };
  const { stdout } = await cairn(["env", "--json"], options);
  const variables = JSON.parse(stdout) as Record<string, string>;
  const names = Object.keys(variables);
  expect(variables).toMatchObject({
    AWS_ENDPOINT_URL: variables["S3_ENDPOINT"],
    AWS_SESSION_TOKEN: "",
  });
  const isConstant = (name: string): boolean => /_REGION$|^RCLONE_(?!.*ENDPOINT)/.test(name);
  const unshown = names.filter((name) => !isConstant(name) && !shown.includes(variables[name]!));
  expect(unshown).toEqual(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DATA_PATH"]);
  expect(shown).not.toContain('"event"');

  const print = `printenv ${names.join(" ")}`;
  const values = `${Object.values(variables).join("\n")}\n`;
  expect((await shell(`eval "$(cairn env)" && ${print}`, options)).stdout).toBe(values);
  await screen.type("\x03");
  await screen.exited;
  expect((await cairn([...up, "--run", print], options)).stdout).toBe(values);
  expect(await cairn(["env"], options)).toMatchObject({
    status: 3,
    stdout: expect.stringMatching(/\nfalse\n$/),
  });
}, 60_000);

test.each([
  ["env", "before"],
  ["env --no-such-option", "before"],
  ["env --cluster other", "other"],
])(
  "a failed `%s` fails `eval`, and leaves no client at the former store",
  async (line, cluster) => {
    await using folder = await emptyFolder();
    const names = ["AWS_ENDPOINT_URL", "S3_ENDPOINT", "ETCDCTL_ENDPOINTS", "AWS_SECRET_ACCESS_KEY"];
    const env = Object.fromEntries([...names, "CAIRN_CLUSTER"].map((name) => [name, "before"]));
    const script = `eval "$(cairn ${line})"; echo $?; printenv ${Object.keys(env).join(" ")}`;
    const { stdout } = await shell(script, { folder: folder.path, env });
    const [url, host] = ["http://no-s3-endpoint.invalid", "no-s3-endpoint.invalid"];
    expect(stdout.split("\n")).toEqual(["1", url, url, host, "", cluster, ""]);
  },
);

test("on a terminal `up --json` prints the ready line", async () => {
  await using screen = await openScreen(["up", "--nodes", "1", "--no-merge", "--json"]);
  await screen.type("", '{"event":"ready"', "status page");
  await screen.type("\x03");
  expect(await screen.exited).toBe(130);
}, 60_000);

/** A made-up node gives one answer to every request, so its status has these fields too. */
const ACCESS = {
  url: null,
  accessKey: "key",
  secretKey: "",
  region: "",
  node: { id: "a", fingerprint: "c0ffee.a" },
};

test("what a node answers stays text in the shell, and a token in the URL is kept", async () => {
  const text = "$(touch made) `touch made` '; touch made\n";
  await using node = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: () => Response.json(statusOf("a", { ...ACCESS, log: { vkey: text } })),
  });
  await using folder = await emptyFolder();
  const line = `eval "$(cairn env --cluster http://:sesame@${node.url.host})"; printenv LOG_VKEY CAIRN_TOKEN; ls`;
  expect((await shell(line, { folder: folder.path })).stdout).toBe(`${text}\nsesame\n`);
});

test("`env` waits for a node that answers and is not ready yet", async () => {
  let askedCount = 0;
  await using node = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: () => Response.json(statusOf("a", { ...ACCESS, ready: ++askedCount > 2 })),
  });
  const { status, stdout } = await cairn(["env", "--cluster", node.url.origin]);
  expect([status, stdout]).toEqual([0, expect.stringContaining("AWS_ACCESS_KEY_ID=key")]);
  // This node has no S3 port, and its key must not go to Amazon instead.
  expect(stdout).toMatch(/^export AWS_ENDPOINT_URL=\S+\.invalid'?$/m);
});
