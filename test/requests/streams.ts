/** The stream of each client port, with the number of its requests in CI. */
import { adminStream, etcdStream } from "./kv-streams.ts";
import { logStream } from "./log-stream.ts";
import { nbdStream } from "./nbd-stream.ts";
import { s3Stream } from "./s3-stream.ts";

/** The log comes before S3, whose audited bucket adds entries of its own. */
export const STREAMS = [
  { port: "log", stream: logStream, count: 30 },
  { port: "admin", stream: adminStream, count: 60 },
  { port: "etcd", stream: etcdStream, count: 50 },
  { port: "NBD", stream: nbdStream, count: 30 },
  { port: "S3", stream: s3Stream, count: 200 },
];
