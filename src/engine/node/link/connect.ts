/**
 * Opens a TCP connection to a host, and looks its name up anew each time. `Bun.connect` would keep
 * an address for 30 s, and miss a member that returns at another one.
 */
import { isIP } from "node:net";

/** The next address is tried after a failure, or alongside after this long (RFC 8305). */
const NEXT_ADDRESS_MS = 250;

/**
 * Calls `open` with the first socket that connects. Any other is closed, and keeps `null` as its
 * data. Rejects with the last error if no address can be reached.
 */
export async function connectTo<Data>(
  host: string,
  port: number,
  handlers: Bun.SocketHandler<Data | null>,
  open: (socket: Bun.Socket<Data | null>) => void,
): Promise<void> {
  let isConnected = false;
  const socket: typeof handlers = {
    ...handlers,
    open: (opened) => {
      if (isConnected) return void opened.end();
      isConnected = true;
      open(opened);
    },
  };
  const attempts: Promise<unknown>[] = [];
  for (const hostname of await addressesOf(host)) {
    const previous = attempts.at(-1);
    if (previous !== undefined)
      await Promise.race([previous.catch(() => {}), Bun.sleep(NEXT_ADDRESS_MS)]);
    if (isConnected) break;
    attempts.push(Bun.connect<Data | null>({ hostname, port, data: null, socket }));
  }
  await Promise.any(attempts).catch(({ errors }: AggregateError) => {
    throw errors.at(-1) ?? new Error(`${host} has no address`);
  });
}

async function addressesOf(host: string): Promise<Set<string>> {
  if (isIP(host) !== 0) return new Set([host]);
  const found = await Bun.dns.lookup(host, { backend: "libc", socketType: "tcp" });
  return new Set(found.map(({ address }) => address));
}
