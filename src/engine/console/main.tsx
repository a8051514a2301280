/**
 * The console (docs/console.md). It runs in the browser, as a client of the node's S3 API and key routes.
 */
import { type JSX, render } from "preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import "./console.css";
import { revokeLeftKeys } from "./api/left-keys.ts";
import { finishSignIn, isBackFromProvider } from "./api/provider.ts";
import {
  endSession,
  leaveTab,
  may,
  reclaimSession,
  rereadSession,
  resumeSession,
  session,
  signInFailure,
} from "./api/session.ts";
import { cancelUpload, isUploadPending, uploads } from "./api/uploads.ts";
import { Dialog, dialog } from "./parts/dialog.tsx";
import { Button, SafeText } from "./parts/elements.tsx";
import { type ConsoleRoute, refresh, SharedState, useLoad } from "./parts/state.ts";
import { Buckets } from "./views/buckets.tsx";
import { Connect } from "./views/connect.tsx";
import { Folder } from "./views/folder.tsx";
import { Health } from "./views/health.tsx";
import { Keys } from "./views/keys.tsx";
import { ObjectView } from "./views/object.tsx";
import { Policies } from "./views/policies.tsx";
import { maySeeRequests, Requests } from "./views/requests.tsx";
import { BucketSettingsView } from "./views/settings.tsx";
import { SignIn } from "./views/sign-in.tsx";
import { UploadPanel } from "./views/upload-panel.tsx";
import { Holders } from "./views/users.tsx";

type Tab = readonly [view: string, label: string, page: () => JSX.Element, isShown?: () => boolean];

const TABS: readonly Tab[] = [
  ["", "Buckets", Buckets],
  ["keys", "Keys", Keys],
  ["users", "Users", () => <Holders kind="user" />, () => may("admin:ListUsers")],
  ["groups", "Groups", () => <Holders kind="group" />, () => may("admin:ListGroups")],
  ["policies", "Policies", Policies, () => may("admin:ListUserPolicies")],
  ["requests", "Requests", Requests, maySeeRequests],
  ["health", "Health", Health, () => session.value?.token !== null || may("admin:ServerInfo")],
  ["connect", "Connect", Connect],
];
const address = new SharedState(location.hash);

function viewOf({
  view,
  bucket,
  prefix = "",
  search = "",
  key,
  version,
}: ConsoleRoute): JSX.Element {
  if (!bucket) return <Buckets />;
  if (view === "settings") return <BucketSettingsView bucket={bucket} />;
  if (key) return <ObjectView bucket={bucket} name={key} version={version} />;
  return (
    <Folder bucket={bucket} prefix={prefix} search={search} hasVersions={view === "deleted"} />
  );
}

function signOut(): void {
  const leave = async (): Promise<void> => endSession();
  if (!uploads.value.some(isUploadPending)) void leave();
  else
    dialog.set(
      <Dialog title="Sign out" verb="Sign out" action={leave}>
        <p>This stops the uploads that are running.</p>
      </Dialog>,
    );
}

/** Whenever the form appears, the next person finds nothing of the last one. */
function clearForNextPerson(): void {
  dialog.set(null);
  for (const upload of uploads.value) cancelUpload(upload);
  uploads.set([]);
  void revokeLeftKeys();
}

function Console(): JSX.Element {
  const user = session.use();
  address.use();
  const { hash } = location;
  const shown = dialog.use();
  const place: ConsoleRoute = Object.fromEntries(new URLSearchParams(hash.slice(1)));
  const tabs = TABS.filter(([, , , isShown]) => user !== null && (isShown?.() ?? true));
  const [current = "", title = "Buckets", Page] =
    tabs.find(([view]) => view && view === place.view) ?? [];
  document.title = user === null ? "Cairn" : `${place.bucket ?? title} · Cairn`;
  // Move the focus, since the followed link is gone and keyboard navigation would restart at the top.
  useEffect(() => {
    if (document.activeElement === document.body) document.querySelector("main")?.focus();
  }, [hash, user]);
  useLoad(rereadSession);
  useLayoutEffect(() => (user === null ? clearForNextPerson() : undefined), [user]);
  if (user === null) return <SignIn />;
  return (
    <>
      <header class="row">
        <img src="icon.svg" alt="" width="26" height="26" />
        <strong>Cairn</strong>
        <nav class="grow" aria-label="Main">
          {tabs.map(([view, label]) => (
            <a key={view} href={view ? `#view=${view}` : "#"} aria-current={view === current}>
              {label}
            </a>
          ))}
        </nav>
        <span class="muted">
          <SafeText text={user.token === null ? (user.name ?? user.accessKey) : "Admin"} />
        </span>
        <Button label="Refresh" onClick={refresh} />
        <Button label="Sign out" onClick={signOut} />
      </header>
      <main class="stack" tabIndex={-1} key={hash}>
        {Page === undefined ? viewOf(place) : <Page />}
      </main>
      <UploadPanel />
      {shown}
    </>
  );
}

addEventListener("hashchange", () => {
  dialog.set(null);
  address.set(location.hash);
});
addEventListener(
  "beforeunload",
  (event) => uploads.value.some(isUploadPending) && event.preventDefault(),
);
// A tab gives up its key when it goes. It takes it back if it returns, and so does a copy of it that stays.
addEventListener("pagehide", leaveTab);
addEventListener("storage", reclaimSession);
// A page that the browser kept for its Back button may hold a session that has ended since.
window.addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
// Stop the browser from opening a file that is dropped outside the drop zone.
for (const name of ["dragover", "drop"]) addEventListener(name, (event) => event.preventDefault());
// Without a quorum, the node takes several seconds to fail a sign-in.
render(<p class="empty loading">Waiting for the node…</p>, document.body);
await (isBackFromProvider() ? finishSignIn() : resumeSession()).catch((failure) =>
  signInFailure.set(failure),
);
render(<Console />, document.body);
