/**
 * Network addresses as `host:port`, with IPv6 hosts in brackets. Whether a host is loopback is
 * decided from its text: no name other than `localhost` is trusted to be local.
 */
import { EngineError } from "../../base/errors.ts";

export type Endpoint = { readonly host: string; readonly port: number };

export const LOOPBACK_HOST = "127.0.0.1";

/** Maximum length of a host name (RFC 1035 section 2.3.4). */
const HOST_LENGTH_MAX = 253;

export function parseEndpoint(text: string): Endpoint | null {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([A-Za-z0-9.-]+)):(0|[1-9][0-9]{0,4})$/.exec(text);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  return host === undefined || host.length > HOST_LENGTH_MAX || port > 65_535
    ? null
    : { host, port };
}

export const endpointText = ({ host, port }: Endpoint): string =>
  `${host.includes(":") ? `[${host}]` : host}:${port}`;

/** Explains why listening failed, which the runtime's own message does not. */
export function listenError(endpoint: Endpoint, cause: unknown): EngineError {
  const code = cause instanceof Error && "code" in cause ? cause.code : undefined;
  const why =
    code === "EADDRINUSE"
      ? "another process has that port"
      : code === "EADDRNOTAVAIL"
        ? "this machine has no such address"
        : cause instanceof Error
          ? cause.message
          : String(cause);
  return new EngineError("CANNOT_LISTEN", `cannot listen on ${endpointText(endpoint)}: ${why}`, {
    cause,
  });
}

/** The runtime's message for a failed request, without its advice to programmers. */
export const fetchErrorText = (cause: unknown): string =>
  (cause instanceof Error ? cause.message : String(cause)).replace(
    /\. (?:Is the computer able to access the url\?|For more information, pass `verbose: true`.*)$/s,
    "",
  );

/** Whether a host is a wildcard address, which can be bound but does not identify a machine. */
export const isWildcard = (host: string): boolean => ["0.0.0.0", "::", "[::]"].includes(host);

export const isLoopback = (host: string): boolean =>
  host === "localhost" || host === "::1" || /^127(?:\.[0-9]{1,3}){3}$/.test(host);
