/** A node with TLS stays within 512 MiB under crowds that read nothing. It needs root. */
import { testCrowds } from "./crowds.ts";

testCrowds("auto", ["values of the HTTP API"]);
