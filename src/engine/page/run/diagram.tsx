/**
 * The sequence diagram of a run: a lane for each node, and a row for each event, which links to it.
 */
import { useMemo } from "preact/hooks";
import type { PageEvent } from "../../base/run-page.ts";

type Props = {
  readonly lanes: readonly string[];
  readonly events: readonly PageEvent[];
  readonly chosen: PageEvent | undefined;
};

export function Diagram({ lanes, events, chosen }: Props) {
  return (
    <nav class="panel" style={{ "--lanes": lanes.length }}>
      <div class="row heads">
        <span>event</span>
        <span>ms</span>
        <span class="names">
          {lanes.map((lane) => (
            <b key={lane} title={lane}>
              {lane}
            </b>
          ))}
        </span>
      </div>
      {events.map((event) => (
        <Row
          key={event.number}
          event={event}
          isChosen={event === chosen}
          isCause={event.number === chosen?.cause}
        />
      ))}
    </nav>
  );
}

function Row({
  event,
  isChosen,
  isCause,
}: {
  event: PageEvent;
  isChosen: boolean;
  isCause: boolean;
}) {
  const { number, atMs, kind, from, to, label, steps } = event;
  const isMessage = kind === "arrived" || kind === "partial" || kind === "missed";
  const shape = !isMessage ? "dot" : from === to ? "loop" : from < to ? "right" : "left";
  const [name = ""] = /^(\([^()]+\) )?\S+/.exec(label) ?? [];
  // A key press renders the page again, and changes only a few of its rows.
  return useMemo(
    () => (
      <a
        href={`#${number}`}
        class={`row ${kind}${isCause ? " cause" : ""}`}
        aria-current={isChosen}
      >
        <span>{number}</span>
        <span>{atMs}</span>
        <span class="lanes">
          {from >= 0 && (
            <i
              class={shape}
              style={{ "--at": Math.min(from, to), "--span": Math.abs(to - from) }}
            />
          )}
        </span>
        <span class="label" title={label}>
          {steps.map((step) => (
            <span key={step} class="badge leader">
              {step}
            </span>
          ))}
          {isMessage ? (
            <>
              <b>{name}</b>
              {label.slice(name.length)}
            </>
          ) : (
            label
          )}
        </span>
      </a>
    ),
    [isChosen, isCause],
  );
}
