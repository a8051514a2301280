/**
 * Access between nodes of two releases, during an upgrade. Release 0.2.0 has no gateways: the
 * client's node does the NBD handshake, then pipes the connection's bytes to the owner over a sealed
 * link of their own. Backpressure passes through in both directions. The connection ends with the epoch.
 */
import type { Transport } from "../../volume/nbd/output.ts";
import type { Channel } from "../link/channel.ts";
import type { StreamHooks } from "../link/listener.ts";
import type { ClientSocket, NbdClientHandler } from "./client-socket.ts";

/** The backpressure limit: one side is not read while this much is queued for the other. */
const BUFFERED_BYTES_MAX = 512 * 1_024;
/** The owner's first frame: it serves the volume, and the rest is NBD. */
export const RELAY_ACCEPTED = Uint8Array.of(1);

/** The side of the node that the client connected to. */
export class Relay implements NbdClientHandler {
  state: "opening" | "open" | "closed" = "opening";
  /** The epoch that the owner was believed to have. A newer one ends the relay. */
  readonly epoch: number;
  private readonly channel: Channel | null;
  private client: ClientSocket | null = null;

  constructor(epoch: number, dial: (hooks: StreamHooks) => Channel | null) {
    this.epoch = epoch;
    this.channel = dial({
      frame: (payload) => {
        if (this.state === "opening") {
          this.state = "open";
          return;
        }
        this.client?.write(payload);
        this.drained();
      },
      drained: () => this.throttle(),
      closed: () => {
        this.close();
      },
    });
    if (this.channel === null) this.state = "closed";
    this.channel?.allowStall();
  }

  attach(client: ClientSocket): void {
    this.client = client;
    if (this.state === "closed") client.close();
  }

  push(chunk: Uint8Array): void {
    if (chunk.length === 0) return; // an empty frame would signal the end of the link
    this.channel?.send([chunk]);
    // The channel writes at the end of this loop iteration, and reports nothing if all of it leaves.
    if ((this.channel?.queuedBytes() ?? 0) > BUFFERED_BYTES_MAX)
      queueMicrotask(() => this.throttle());
  }

  drained(): void {
    this.channel?.setReading((this.client?.unsentBytes() ?? 0) <= BUFFERED_BYTES_MAX);
  }

  shutDown(): void {
    this.close();
  }

  close(): void {
    this.state = "closed";
    this.channel?.close();
    this.client?.close();
  }

  private throttle(): void {
    this.client?.setReading((this.channel?.queuedBytes() ?? 0) <= BUFFERED_BYTES_MAX);
  }
}

/** The owner's side: the link stands for the client's socket. */
export function relayTransport(
  channel: Channel,
  hooks: { drained(): void; closed(): void },
): Transport {
  channel.allowStall();
  return {
    write(bytes) {
      channel.send([bytes]);
      if (channel.queuedBytes() > BUFFERED_BYTES_MAX) queueMicrotask(hooks.drained);
    },
    unsentBytes: () => channel.queuedBytes(),
    setReading: (isOn) => channel.setReading(isOn),
    close() {
      channel.close();
      hooks.closed();
    },
  };
}
