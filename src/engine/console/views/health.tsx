/**
 * The cluster's health: the panels of the status page, read with the console's credentials.
 */
import type { JSX } from "preact";
import { useCallback } from "preact/hooks";
import { Dashboard, Summary } from "../../page/dashboard.tsx";
import { FEED_TIMEOUT_MS, feedFailure, type RouteReader, useFeed } from "../../page/feed.ts";
import { RequestFailure } from "../api/send.ts";
import { fetchAbout, fetchReport, requireSession } from "../api/session.ts";
import { Command, ErrorNotice } from "../parts/elements.tsx";
import { messageOf, useLoad, useRefreshCount } from "../parts/state.ts";

const read: RouteReader = <T,>(route: string) =>
  fetchReport<T>(route, AbortSignal.timeout(FEED_TIMEOUT_MS)).catch((error: unknown) =>
    feedFailure(error instanceof RequestFailure ? error.status : 0, messageOf(error)),
  );

export function Health(): JSX.Element {
  const feed = useFeed(read);
  const { failure } = feed;
  const hasAdminToken = useLoad(fetchAbout).value?.hasAdminToken;
  // With a new reader, the panels ask again for what they do not poll.
  const freshRead = useCallback<RouteReader>((route) => read(route), [useRefreshCount()]);
  return (
    <>
      <div class="row">
        <h1 class="grow">Health</h1>
        <Summary feed={feed} />
      </div>
      {failure?.kind === "refused" && <ErrorNotice error={failure.message} />}
      {failure?.kind === "unable" && requireSession().token === null && (
        <p class="note warn">
          A node that has no quorum, or is starting, cannot check your key. To see which nodes are
          down, {hasAdminToken && "sign in with the admin token, or "}run{" "}
          <Command line="cairn status" /> on its machine.
        </p>
      )}
      <Dashboard feed={feed} read={freshRead} />
    </>
  );
}
