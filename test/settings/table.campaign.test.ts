import { test } from "bun:test";
import { checkTable } from "./table-run.ts";

test(
  "the table's promises hold with certificates and tokens from files too",
  () => checkTable("own"),
  300_000,
);
