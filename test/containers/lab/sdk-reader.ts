/** A program for a pod. It reads the object BUCKET/KEY with AWS's SDK, which finds its own credentials. */
import { S3 } from "@aws-sdk/client-s3";

const [Bucket, Key] = process.argv[2]!.split("/");
const outcome = await new S3({ forcePathStyle: true }).getObject({ Bucket, Key }).then(
  async ({ Body }) => `read ${await Body?.transformToString()}`,
  ({ name, message }: Error) => `${name}: ${message}`,
);
process.stdout.write(`${outcome}\n`);
