/**
 * The cluster's health: the panels of the status page, read with the console's credentials.
 */
import type { JSX } from "preact";
import { Dashboard, Summary } from "../../page/dashboard.tsx";
import { fetchPageJson, type RouteReader, useFeed } from "../../page/feed.ts";
import { adminAsk, callOperation, nowMs, requireSession } from "../api/session.ts";
import { signedHeaders } from "../api/sign.ts";
import { ErrorNotice } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";

const read: RouteReader = (route) => {
  const user = requireSession();
  const headers =
    user.token === null
      ? signedHeaders(user, adminAsk("GET cairn-health"), nowMs())
      : { authorization: `Bearer ${user.token}` };
  return fetchPageJson(`admin/${route}`, headers);
};

export function Health(): JSX.Element {
  const feed = useFeed(read);
  // If a refusal means that the session has ended, this request leads back to the sign-in.
  useLoad(() => callOperation("GET cairn-actions"), feed.failure?.kind);
  return (
    <>
      <div class="row">
        <h1 class="grow">Health</h1>
        <Summary feed={feed} />
      </div>
      <ErrorNotice error={feed.failure?.message} />
      <Dashboard feed={feed} read={read} />
    </>
  );
}
