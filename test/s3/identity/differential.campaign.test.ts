/** Many seeds of the comparison with MinIO. */
import { test } from "bun:test";
import { checkAgainstMinio, HAS_TOOLS } from "./differential.ts";

test.skipIf(!HAS_TOOLS).each([2, 3, 4, 5])(
  "seed %d: Cairn allows nothing that MinIO denies (mc, minio)",
  (seed) => checkAgainstMinio(seed, 15),
  1_200_000,
);
