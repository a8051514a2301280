/** One seed of the comparison of sign-ins with MinIO. The campaign has more. */
import { test } from "bun:test";
import { checkSignInsAgainstMinio } from "./sign-in-differential.ts";

test.skipIf(Bun.which("minio") === null)(
  "Cairn allows a provider's token nothing that MinIO denies (minio)",
  () => checkSignInsAgainstMinio(1, 4),
  600_000,
);
