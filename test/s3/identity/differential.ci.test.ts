/** One seed of the comparison with MinIO. The campaign has more. */
import { test } from "bun:test";
import { checkAgainstMinio, HAS_TOOLS } from "./differential.ts";

test.skipIf(!HAS_TOOLS)(
  "Cairn allows nothing that MinIO denies (mc, minio)",
  () => checkAgainstMinio(1, 2),
  600_000,
);
