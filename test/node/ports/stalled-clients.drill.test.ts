/** A node without TLS stays within 512 MiB under crowds that read nothing. It needs root. */
import { testCrowds } from "./crowds.ts";

// The ci tier has one crowd for each kind of connection.
testCrowds("off", ["gRPC watches", "S3 listings", "NBD reads", "values of the HTTP API"]);
