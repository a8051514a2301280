import { test } from "bun:test";
import { outageDrill } from "./drill.ts";

test("a webhook that was away while leaders were killed gets every event, each key's in order", async () => {
  await outageDrill(0);
}, 120_000);
