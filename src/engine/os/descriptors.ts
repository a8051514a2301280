/**
 * Divides the process's limit on open files (RLIMIT_NOFILE), so that clients cannot take the
 * descriptors that the store needs. Half is for the clients of all ports together, an eighth each
 * for peers' connections, volume files and chunks being written, and the rest for everything else.
 */

export const CLIENT_PORTS = ["admin", "log", "s3", "nbd", "etcd"] as const;
export type ClientPort = (typeof CLIENT_PORTS)[number];

/** The descriptors per client. An S3 client may also hold a chunk file, and an NBD client a link to the owner. */
const COST: Readonly<Record<ClientPort, number>> = { admin: 1, log: 1, s3: 2, nbd: 2, etcd: 1 };
/** The descriptor limit that is assumed if the system reports none. */
const LIMIT_UNKNOWN = 65_536;

let knownLimit: number | undefined;

/** Returns the soft limit on open files. The runtime raises it to the hard limit at startup. */
function descriptorLimit(): number {
  if (knownLimit === undefined) {
    const report = process.report.getReport() as {
      userLimits?: { open_files?: { soft?: unknown } };
    };
    const soft = report.userLimits?.open_files?.soft;
    knownLimit = typeof soft === "number" && soft > 0 ? soft : LIMIT_UNKNOWN;
  }
  return knownLimit;
}

/** Caps `wanted` at an eighth of the process's descriptor limit. */
export const descriptorShare = (wanted: number): number =>
  Math.min(wanted, Math.ceil(descriptorLimit() / 8));

/** A connection limit, from which a server takes one slot for each connection. */
export type ConnectionSlots = {
  /** Takes a slot. Returns false if none is free, and the connection must be refused. */
  take(): boolean;
  giveBack(): void;
};

export const UNLIMITED_SLOTS: ConnectionSlots = { take: () => true, giveBack() {} };

/**
 * The half of the descriptor limit that clients may use. An eighth of it is set aside for each port, so
 * a flood on one port leaves the others usable.
 */
export class ClientDescriptors {
  private readonly limit: number;
  private readonly clientsMax: number;
  private readonly onRefused: (port: ClientPort) => void;
  private readonly used: Record<ClientPort, number> = { admin: 0, log: 0, s3: 0, nbd: 0, etcd: 0 };

  constructor(onRefused: (port: ClientPort) => void, limit = descriptorLimit()) {
    this.limit = limit;
    this.clientsMax = Math.floor(limit / 2);
    this.onRefused = onRefused;
  }

  of(port: ClientPort): ConnectionSlots {
    const { used, clientsMax } = this;
    const setAside = Math.floor(clientsMax / 8);
    return {
      take: () => {
        let total = used[port] + COST[port];
        for (const other of CLIENT_PORTS)
          if (other !== port) total += Math.max(used[other], setAside);
        if (total > clientsMax) this.onRefused(port);
        else used[port] += COST[port];
        return total <= clientsMax;
      },
      giveBack: () => {
        used[port] -= COST[port];
      },
    };
  }

  /** Reports the descriptor limit, the clients' share and their current use, for `/status`. */
  status(): { limit: number; clientsMax: number; clients: number } {
    const clients = CLIENT_PORTS.reduce((sum, port) => sum + this.used[port], 0);
    return { limit: this.limit, clientsMax: this.clientsMax, clients };
  }
}
