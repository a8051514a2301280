/**
 * Why a connection could not be made, and what helps in each case.
 */
import { EngineError, type ErrorCode } from "./errors.ts";

/** `silent` has no answer at all, so it may be the machine, the network or the program. Once a connection shows that it is the program, it is `hung`. */
export type ConnectProblem =
  "refused" | "unresolved" | "no-route" | "host-down" | "silent" | "hung" | "proxy" | "not-tls";

/** A request that did not reach its server. */
export class ConnectError extends EngineError {
  readonly problem: ConnectProblem;

  constructor(
    code: ErrorCode,
    detail: string,
    problem: ConnectProblem,
    options: { readonly cause: unknown; readonly hint: string },
  ) {
    super(code, detail, options);
    this.problem = problem;
  }
}

/** Returns the advice for a failed connection to this URL. */
export function connectHint(problem: ConnectProblem, url: string): string {
  const { hostname = "the host", port = "", protocol } = URL.parse(url) ?? {};
  const tcpPort = `TCP port ${port || (protocol === "http:" ? 80 : 443)}`;
  const hints: Record<ConnectProblem, string> = {
    refused: `check that the server runs on ${hostname}, that it listens on ${tcpPort}, and that no firewall rejects that port`,
    unresolved: `check the spelling of ${hostname}, and this machine's DNS or /etc/hosts`,
    "no-route": "check this machine's network, its routes and any VPN",
    "host-down": `check that ${hostname} is switched on and still has that address, and that its firewall admits ${tcpPort}`,
    silent: `check that ${hostname} is switched on, that its firewall admits ${tcpPort}, and that the server there does not hang`,
    hung: `${hostname} takes connections on ${tcpPort}, so the server there hangs: see whether its process is stopped or waits for a disk, and restart it`,
    proxy: `to go there directly, add ${hostname} to NO_PROXY; otherwise repair the proxy, or the variable that names it`,
    "not-tls": "check the port; for a server without TLS, write http:// before its address",
  };
  return hints[problem];
}
