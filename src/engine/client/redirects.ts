/**
 * Follows the redirects of a GET, as a log behind a CDN or an object store needs. A token is never
 * sent to another origin, and HTTPS is never left for HTTP.
 */
import { EngineError } from "../base/errors.ts";

const REDIRECTS_MAX = 10;
const REDIRECT_STATUSES: readonly number[] = [301, 302, 303, 307, 308];

/**
 * Fetches `url`, following redirects. `get` sends a single request. It may send credentials only if
 * `isSameOrigin`, which stays false once a redirect has left the first origin.
 */
export async function followRedirects(
  url: string,
  get: (url: string, isSameOrigin: boolean) => Promise<Response>,
): Promise<Response> {
  let at = new URL(url);
  let isSameOrigin = true;
  for (let count = 0; count <= REDIRECTS_MAX; count++) {
    const answer = await get(at.href, isSameOrigin);
    const location = answer.headers.get("location");
    if (!REDIRECT_STATUSES.includes(answer.status) || location === null) return answer;
    await answer.body?.cancel();
    const next = URL.parse(location, at.href);
    if (next === null || (next.protocol !== "https:" && next.protocol !== at.protocol))
      throw new EngineError(
        "UNAVAILABLE",
        `${url}: refused a redirect from ${at.protocol} to ${JSON.stringify(location.slice(0, 200))}`,
      );
    isSameOrigin &&= next.origin === at.origin;
    at = next;
  }
  throw new EngineError("UNAVAILABLE", `${url}: more than ${REDIRECTS_MAX} redirects`);
}
