/**
 * What one event did, as the REPL's `show` prints it. Long lists and values are folded until a click.
 */
import { useState } from "preact/hooks";
import type { Detail, PageEvent, RunPage } from "../../base/run-page.ts";

const OPEN_ITEMS_MAX = 12;
const OPEN_LENGTH_MAX = 120;
const HASH = /\b([\da-f]{8})[\da-f]{16,}/g;
const TONES: Readonly<Record<string, string>> = { "+ ": "good", "- ": "bad", "~ ": "warn" };

export function EventPanel({ run: { lanes, events }, event }: { run: RunPage; event: PageEvent }) {
  const { number, atMs, kind, from, to, label, design, details } = event;
  const isMessage = kind === "arrived" || kind === "partial" || kind === "missed";
  const links = [
    ["Follows from", events.filter((each) => each.number === event.cause)],
    ["Leads to", events.filter((each) => each.cause === number)],
  ] as const;
  return (
    <aside class="panel" aria-live="polite">
      <small>
        Event {number}, at {atMs} ms
      </small>
      <h2>
        {isMessage
          ? `${lanes[from]} → ${lanes[to]}: ${/^(\([^()]+\) )?\S+/.exec(label)?.[0]}`
          : `${from < 0 ? "" : `${lanes[from]}: `}${label}`}
      </h2>
      {design.map((line) => (
        <p key={line} class={event.steps.length > 0 ? "design taken" : "design"}>
          {line}
        </p>
      ))}
      {details.map((detail) => (
        <section key={detail}>
          <Line detail={detail} isItem={false} />
        </section>
      ))}
      {links.map(
        ([title, linked]) =>
          linked.length > 0 && (
            <p key={title} class="links">
              {title}{" "}
              {linked.map((each) => (
                <a key={each.number} href={`#${each.number}`} title={each.label}>
                  {each.number}
                </a>
              ))}
            </p>
          ),
      )}
    </aside>
  );
}

function Line({
  detail: { text, fields = [], items = [], isList },
  isItem,
}: {
  detail: Detail;
  isItem: boolean;
}) {
  const tone = TONES[`${text} `.slice(0, 2)];
  const own = (
    <>
      {tone && <b class={`sign ${tone}`}>{text.slice(0, 2)}</b>}
      <Value text={tone ? text.slice(2) : text} />
      {fields.map((field) => (
        <span key={field} class="field">
          {" "}
          <span class="muted">{field.slice(0, field.indexOf("=") + 1)}</span>
          <Value text={field.slice(field.indexOf("=") + 1)} />
        </span>
      ))}
    </>
  );
  if (items.length === 0) return <div class="line">{own}</div>;
  return (
    <details
      open={items.length <= OPEN_ITEMS_MAX && !(isItem && fields.length + Number(!tone) > 0)}
    >
      <summary class="line">{own}</summary>
      {items.map((item) => (
        <Line key={item} detail={item} isItem={isList === true} />
      ))}
    </details>
  );
}

function Value({ text }: { text: string }) {
  const [isOpen, setOpen] = useState(false);
  const folded = text.replace(HASH, "$1…").slice(0, OPEN_LENGTH_MAX);
  if (isOpen || folded === text) return <>{text}</>;
  return (
    <button type="button" title="Show the whole value" onClick={() => setOpen(true)}>
      {folded.length < OPEN_LENGTH_MAX ? folded : `${folded}…`}
    </button>
  );
}
