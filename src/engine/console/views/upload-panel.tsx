/**
 * The progress of the uploads. Of thousands of files, it lists only those that run or need attention.
 */
import type { JSX } from "preact";
import { pluralized, sizeText } from "../../base/text.ts";
import {
  cancelUpload,
  isUploadPending,
  startUpload,
  type Upload,
  uploads,
} from "../api/uploads.ts";
import { Button, SafeText } from "../parts/elements.tsx";

const LISTED_MAX = 50;

type Act = (upload: Upload) => unknown;

const button = (label: string, some: readonly Upload[], act: Act): JSX.Element | false =>
  some.length > 0 && <Button label={label} onClick={() => some.map(act)} />;

function stateText({ state, reason, sentBytes, file }: Upload): string {
  if (state === "failed") return reason;
  if (state === "exists") return "An object of this name exists.";
  if (state === "retrying") return "The node did not take it. Trying again…";
  return `${sizeText(sentBytes)} of ${sizeText(file.size)}`;
}

export function UploadPanel(): JSX.Element | null {
  const all = uploads.use();
  if (all.length === 0) return null;
  const having = (...states: Upload["state"][]): Upload[] =>
    all.filter(({ state }) => states.includes(state));
  const [open, done] = [all.filter(isUploadPending), having("done")];
  const [taken, failed] = [having("exists"), having("failed")];
  const running = having("sending", "retrying");
  // Progress counts files and not bytes, since reading the size of each queued file would block the
  // browser.
  const shares = running.reduce(
    (sum, { sentBytes, file }) => sum + sentBytes / (file.size || 1),
    0,
  );
  const others = Object.entries({ failed, cancelled: having("cancelled") }).map(
    ([word, { length }]) => length > 0 && `, ${length} ${word}`,
  );
  return (
    <aside class="panel stack uploads" aria-label="Uploads">
      <div class="row">
        <strong class="grow" role="status">
          {done.length} of {pluralized(all.length, "file")} uploaded{others}
        </strong>
        {button("Try again", failed, (upload) => startUpload(upload, upload.mayReplace))}
        {button("Cancel all", open, cancelUpload)}
        {open.length === 0 && <Button label="Close" onClick={() => uploads.set([])} />}
      </div>
      {open.length > 0 && (
        <progress
          aria-label="Progress"
          value={done.length + shares}
          max={done.length + open.length}
        />
      )}
      {taken.length > 0 && (
        <div class="note warn row" role="alert">
          <span class="grow">
            Replace {pluralized(taken.length, "existing object")}? Encryption, tags and metadata are
            kept.
          </span>
          {button("Skip", taken, cancelUpload)}
          {button("Replace", taken, (upload) => startUpload(upload, true))}
        </div>
      )}
      {[...running, ...failed, ...taken].slice(0, LISTED_MAX).map((upload) => (
        <div class="row">
          <p class="grow">
            <SafeText text={upload.key} />
            <small class={upload.state === "failed" ? "bad" : ""}>
              <SafeText text={stateText(upload)} />
            </small>
          </p>
          {button("Cancel", [upload].filter(isUploadPending), cancelUpload)}
        </div>
      ))}
    </aside>
  );
}
