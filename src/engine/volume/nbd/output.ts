/**
 * The replies of one NBD connection. Small ones are gathered and leave in one write. While a simple
 * reply is sent in several pieces, all other replies wait, because nothing may come in between.
 * Hot path.
 */
import { joinBytes } from "../../base/bytes.ts";

/** A connection's socket, or the relay link that stands for it. */
export type Transport = {
  /** Takes all the bytes, and keeps what cannot leave yet. The caller does not change them. */
  write(bytes: Uint8Array): void;
  unsentBytes(): number;
  setReading(isOn: boolean): void;
  /** Closes after what was written. */
  close(): void;
};

/** A longer reply is a write of its own, without a copy. */
const GATHERED_BYTES_MAX = 32 * 1_024;

export class Output {
  private readonly transport: Transport;
  private gathered: Uint8Array[] = [];
  private gatheredBytes = 0;
  private held: Uint8Array[] | null = null;
  private heldBytes = 0;

  constructor(transport: Transport) {
    this.transport = transport;
  }

  /** Bytes that the client could read but has not. */
  get unreadBytes(): number {
    return this.gatheredBytes + this.transport.unsentBytes();
  }

  get waitingBytes(): number {
    return this.unreadBytes + this.heldBytes;
  }

  reply(bytes: Uint8Array): void {
    if (this.held === null) {
      this.add(bytes);
      return;
    }
    this.held.push(bytes);
    this.heldBytes += bytes.length;
  }

  /** A piece of a reply that must not be interrupted. */
  piece(bytes: Uint8Array, isLast: boolean): void {
    const held = this.held ?? [];
    this.add(bytes);
    this.held = isLast ? null : held;
    if (!isLast) return;
    this.heldBytes = 0;
    for (const each of held) this.add(each);
  }

  flush(): void {
    const { gathered } = this;
    if (gathered.length === 0) return;
    this.gathered = [];
    this.gatheredBytes = 0;
    this.transport.write(gathered.length === 1 ? (gathered[0] as Uint8Array) : joinBytes(gathered));
  }

  private add(bytes: Uint8Array): void {
    if (bytes.length > GATHERED_BYTES_MAX) {
      this.flush();
      this.transport.write(bytes);
      return;
    }
    this.gathered.push(bytes);
    this.gatheredBytes += bytes.length;
    if (this.gatheredBytes > 8 * GATHERED_BYTES_MAX) this.flush();
  }
}
