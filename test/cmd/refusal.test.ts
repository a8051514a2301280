/** The command lines that hints print. */
import { expect, test } from "bun:test";
import { noRepository } from "../../src/cmd/backup/options.ts";
import { commandLineOf } from "../../src/cmd/cli/refusal.ts";

test.each([
  [
    "status --cluster http://:token@a:1,https://x:to@ken@b:2",
    "status --cluster http://a:1,https://b:2",
  ],
  ["status --cluster=https://:token@a:1", "status --cluster=https://a:1"],
  ["status --cluster /srv/a@b", "status --cluster /srv/a@b"],
  ["s3 user update u --secret-key long-secret", "s3 user update u --secret-key SECRET"],
  ["s3 user create --policy p u long-secret --json", "s3 user create --policy p u SECRET --json"],
  ["s3 user create u -- -long-secret", "s3 user create u -- SECRET"],
  ["kv put k https://user:word@host", "kv put k https://user:word@host"],
])("`%s` is printed as `%s`", (typed, printed) => {
  expect(commandLineOf(typed.split(" "))).toBe(`cairn ${printed}`);
});

test("the hint for a missing repository lacks the token", () => {
  const words = ["backup", "create", "/mnt", "--cluster", "http://:token@a:1"];
  const { ownHint } = noRepository({ words }, { name: "/mnt" } as never);
  expect(ownHint).toEndWith("`cairn backup create --init /mnt --cluster http://a:1`");
});
