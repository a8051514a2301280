/**
 * What a node's four client ports (admin, log, S3 and NBD) have in common: one budget of
 * descriptors.
 */
import type { HttpHandler } from "../../gateway/http-types.ts";
import { ClientDescriptors, type ClientPort } from "../os/descriptors.ts";
import type { Endpoint } from "../os/endpoint.ts";
import { type Entrance, HTTP_LIMITS, type HttpServer, listenHttp } from "./server.ts";

export class ClientPorts {
  private readonly descriptors: ClientDescriptors;

  constructor(mark: (name: string) => void) {
    this.descriptors = new ClientDescriptors((port) => mark(`clients.refused.${port}`));
  }

  entrance(port: ClientPort): Entrance {
    return { places: this.descriptors.of(port) };
  }

  listen(port: "admin" | "log", at: Endpoint, handle: HttpHandler): Promise<HttpServer> {
    return listenHttp(at, handle, HTTP_LIMITS, this.entrance(port));
  }

  /** Its keys of `/status`. */
  status(): object {
    return { descriptors: this.descriptors.status() };
  }
}
