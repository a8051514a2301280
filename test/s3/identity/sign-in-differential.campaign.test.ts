/** Many seeds of the comparison of sign-ins with MinIO. */
import { test } from "bun:test";
import { checkSignInsAgainstMinio } from "./sign-in-differential.ts";

test.skipIf(Bun.which("minio") === null).each([2, 3, 4, 5, 6, 7])(
  "seed %d: Cairn allows a provider's token nothing that MinIO denies (minio)",
  (seed) => checkSignInsAgainstMinio(seed, 15),
  1_200_000,
);
