/** Which variable names another store in a shell that has the output of `cairn env`. */
import { afterEach, expect, test } from "bun:test";
import { awsVariables } from "../../src/cmd/access/aws-variables.ts";
import { resolveAccess } from "../../src/engine/client/store-access.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

const before = { ...process.env };
afterEach(() => {
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, before);
});

test.each(["S3_ENDPOINT", "AWS_ENDPOINT", "AWS_ENDPOINT_URL"])(
  "a changed %s counts",
  async (name) => {
    await using folder = await emptyFolder();
    const own = "http://127.0.0.1:7105";
    Object.assign(process.env, { XDG_STATE_HOME: folder.path, S3_ENDPOINT: own });
    Object.assign(process.env, await awsVariables(own, () => {}));
    const key = { accessKey: "key", secretKey: "secret" };
    expect(resolveAccess("target", "b", key).url).toBe(own);
    process.env[name] = "http://127.0.0.2:9000";
    expect(resolveAccess("target", "b", key).url).toBe("http://127.0.0.2:9000");
  },
);
