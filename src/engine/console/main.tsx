/**
 * The console (docs/console.md). It runs in the browser, as a client of the node's S3 API and key routes.
 */
import { type JSX, render } from "preact";
import { useEffect } from "preact/hooks";
import "./console.css";
import { resumeSession, session, signOut } from "./api/session.ts";
import { isUploadPending, uploads } from "./api/uploads.ts";
import { dialog } from "./parts/dialog.tsx";
import { Button } from "./parts/elements.tsx";
import { type ConsoleRoute, refresh, SharedState } from "./parts/state.ts";
import { Buckets, Connect } from "./views/buckets.tsx";
import { Folder } from "./views/folder.tsx";
import { Keys } from "./views/keys.tsx";
import { ObjectView } from "./views/object.tsx";
import { BucketSettingsView } from "./views/settings.tsx";
import { SignIn } from "./views/sign-in.tsx";
import { UploadPanel } from "./views/upload-panel.tsx";

const TABS = [
  ["", "Buckets"],
  ["keys", "Keys"],
  ["connect", "Connect"],
] as const;
const address = new SharedState(location.hash);

function viewOf({ view, bucket, prefix = "", key, version }: ConsoleRoute): JSX.Element {
  if (view === "keys") return <Keys />;
  if (view === "connect") return <Connect />;
  if (!bucket) return <Buckets />;
  if (view === "settings") return <BucketSettingsView bucket={bucket} />;
  if (key) return <ObjectView bucket={bucket} name={key} version={version} />;
  return <Folder bucket={bucket} prefix={prefix} hasVersions={view === "deleted"} />;
}

function Console(): JSX.Element {
  const user = session.use();
  const hash = address.use();
  const shown = dialog.use();
  const place: ConsoleRoute = Object.fromEntries(new URLSearchParams(hash.slice(1)));
  const tab = TABS.find(([view]) => view === place.view) ?? TABS[0];
  document.title = user === null ? "Cairn" : `${place.bucket ?? tab[1]} · Cairn`;
  // Move the focus, since the followed link is gone and keyboard navigation would restart at the top.
  useEffect(() => {
    if (document.activeElement === document.body) document.querySelector("main")?.focus();
  }, [hash, user]);
  if (user === null) return <SignIn />;
  return (
    <>
      <header class="row">
        <img src="icon.svg" alt="" width="26" height="26" />
        <strong>Cairn</strong>
        <nav class="grow" aria-label="Main">
          {TABS.map(([view, label]) => (
            <a key={view} href={view ? `#view=${view}` : "#"} aria-current={view === tab[0]}>
              {label}
            </a>
          ))}
        </nav>
        <span class="muted">{user.token === null ? user.accessKey : "Administrator"}</span>
        <Button label="Refresh" onClick={refresh} />
        <Button label="Sign out" onClick={signOut} />
      </header>
      <main class="stack" tabIndex={-1} key={hash}>
        {viewOf(place)}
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
// Stop the browser from opening a file that is dropped outside the drop zone.
for (const name of ["dragover", "drop"]) addEventListener(name, (event) => event.preventDefault());
await resumeSession().catch(() => {});
render(<Console />, document.body);
