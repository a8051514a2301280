import { test } from "bun:test";
import { emptyFolder } from "../cli/run-cairn.ts";
import { loseAndRestore } from "./whole-run.ts";

test("five nodes are backed up under load, lost, and restored as three with everything they had", async () => {
  await using folder = await emptyFolder();
  await loseAndRestore(`dir:${folder.path}`);
}, 300_000);
