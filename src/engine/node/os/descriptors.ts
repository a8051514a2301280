/**
 * Divides the process's limit on open files (RLIMIT_NOFILE), so that clients cannot take the
 * descriptors that the store needs. Half is for the clients of all ports together, an eighth each
 * for peers' connections, volume files and chunks being written, and the rest for everything else.
 */

const CLIENT_PORTS = ["admin", "log", "s3", "nbd", "etcd"] as const;
export type ClientPort = (typeof CLIENT_PORTS)[number];

/** An S3 client may also hold a chunk file open, and an NBD client a link to the volume's owner. */
const COST: Readonly<Record<ClientPort, number>> = { admin: 1, log: 1, s3: 2, nbd: 2, etcd: 1 };
/** Assumed where the system reports no number. */
const LIMIT_UNKNOWN = 65_536;

let knownLimit: number | undefined;

/** The soft limit. The runtime raises it to the hard limit at startup. */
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

/** `wanted`, or an eighth of the limit if that is less. */
export const descriptorShare = (wanted: number): number =>
  Math.min(wanted, Math.ceil(descriptorLimit() / 8));

/** What a server asks before it keeps a connection. */
export type ConnectionSlots = {
  /** False if the connection must be refused. */
  take(): boolean;
  giveBack(): void;
};

export const UNLIMITED: ConnectionSlots = { take: () => true, giveBack() {} };

/**
 * The clients' half. An eighth of it is set aside for each port, so a flood on one port leaves the
 * others usable.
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

  /** For `/status`. All three count descriptors. */
  status(): { limit: number; clientsMax: number; clients: number } {
    const clients = CLIENT_PORTS.reduce((sum, port) => sum + this.used[port], 0);
    return { limit: this.limit, clientsMax: this.clientsMax, clients };
  }
}
