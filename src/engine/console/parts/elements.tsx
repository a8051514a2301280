/**
 * The small components that every view uses. Preact inserts every string as text, never as markup.
 */
import type { ComponentChildren, JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { escapeLine, shellQuote } from "../../base/text.ts";
import { fetchAbout, grantedPrefixes, presignedLink } from "../api/session.ts";
import type { UnsignedRequest } from "../api/sign.ts";
import {
  type ConsoleRoute,
  hrefOf,
  type Loaded,
  messageOf,
  type Pages,
  parentPrefix,
  useLoad,
} from "./state.ts";

type Parent = { readonly children?: ComponentChildren };

const TIMES = new Intl.DateTimeFormat([], { dateStyle: "medium", timeStyle: "medium" });
export const timeText = (time: string | number | null): string =>
  time === null ? "" : TIMES.format(new Date(time));

/** Shows untrusted text. Control and bidirectional characters appear as their codes, and have no effect. */
export function SafeText(props: {
  text: string;
  to?: ConsoleRoute | undefined;
  icon?: string;
}): JSX.Element {
  const shown = (char: string): JSX.Element | string =>
    escapeLine(char) === char ? char : <mark>{escapeLine(char)}</mark>;
  const name = <bdi>{props.text.split(/([\p{C}\p{Z}])/u).map(shown)}</bdi>;
  if (props.to === undefined) return name;
  return (
    <a class={props.icon && `icon ${props.icon}`} href={hrefOf(props.to)}>
      {name}
    </a>
  );
}

export const ErrorNotice = ({ error }: { error: unknown }): JSX.Element | null =>
  error === undefined ? null : (
    <p class="note bad" role="alert">
      <SafeText text={messageOf(error)} />
    </p>
  );

/** Renders a loaded value, its error, or a loading notice. */
export function Await<T>(props: {
  for: Loaded<T>;
  children(value: T): ComponentChildren;
}): ComponentChildren {
  const { value, error } = props.for;
  if (error !== undefined) return <ErrorNotice error={error} />;
  return value === undefined ? <p class="muted loading">Loading…</p> : props.children(value);
}

export const Section = (
  props: Parent & { title: string; actions?: ComponentChildren },
): JSX.Element => (
  <section class="panel stack" aria-label={props.title}>
    <div class="row">
      <h2 class="grow">{props.title}</h2>
      {props.actions}
    </div>
    {props.children}
  </section>
);

type ButtonProps = JSX.IntrinsicElements["button"] & { label: string };

export const Button = ({ label, ...button }: ButtonProps): JSX.Element => (
  <button type="button" {...button}>
    {label}
  </button>
);

type FieldProps = JSX.IntrinsicElements["input"] & { label: string; hint?: string };

export const Field = ({ label, hint, ...input }: FieldProps): JSX.Element => (
  <label class={input.type === "checkbox" ? "check" : "field"}>
    <span>{label}</span>
    <input autocomplete="off" autocapitalize="off" spellcheck={false} {...input} />
    {hint && <small>{hint}</small>}
  </label>
);

type Fact = readonly [name: string, value: string | null];

export function PropertyList({ facts }: { facts: readonly Fact[] }): JSX.Element {
  const line = ([name, value]: Fact): JSX.Element => (
    <p key={name} class="fact">
      <SafeText text={name} /> <SafeText text={value ?? ""} />
    </p>
  );
  return <div>{facts.filter(([, value]) => value !== null).map(line)}</div>;
}

export function Table<Item>(props: {
  pages: Pages<Item>;
  columns: readonly ComponentChildren[];
  empty: ComponentChildren;
  children(item: Item): JSX.Element;
}): JSX.Element {
  const { pages } = props;
  const next = pages.value?.next ?? null;
  const table = (items: readonly Item[]): JSX.Element => (
    <table>
      <thead>
        <tr>
          {props.columns.map((column) => (
            <th>{column}</th>
          ))}
        </tr>
      </thead>
      <tbody>{items.map(props.children)}</tbody>
    </table>
  );
  return (
    <>
      <Await for={pages}>
        {({ items }) => (items.length === 0 ? <p class="empty">{props.empty}</p> : table(items))}
      </Await>
      {(pages.number > 1 || next !== null) && (
        <nav class="row end" aria-label="Pages">
          <span class="muted">Page {pages.number}</span>
          <Button label="Previous" disabled={pages.number === 1} onClick={() => pages.turn(-1)} />
          <Button label="Next" disabled={next === null} onClick={() => pages.turn(1)} />
        </nav>
      )}
    </>
  );
}

/** Text with a copy button. It copies through the selection, since the Clipboard API needs HTTPS. */
export function Copyable({ text }: { text: string }): JSX.Element {
  const code = useRef<HTMLPreElement | null>(null);
  const [copied, setCopied] = useState("");
  const copy = (): void => {
    if (code.current !== null) getSelection()?.selectAllChildren(code.current);
    if (document.execCommand("copy")) setCopied(text);
  };
  return (
    <div class="copyable">
      <pre ref={code}>{text}</pre>
      <Button label={copied === text ? "Copied" : "Copy"} onClick={copy} />
    </div>
  );
}

/** A `cairn` command inside a sentence. On the node's own machine it names the node, which it may not find by itself. */
export function Command({ line }: { line: string }): JSX.Element {
  const { value, error } = useLoad(fetchAbout);
  if (value === undefined && error === undefined) return <>…</>;
  return <code>{value?.dir ? `${line} --cluster ${shellQuote(value.dir)}` : line}</code>;
}

/** A download link. Its URL is presigned again on each click, so that it has not expired. */
export function Download({
  ask,
  label = "Download",
}: {
  ask: UnsignedRequest;
  label?: string;
}): JSX.Element {
  const renew = ({ currentTarget }: Event): void =>
    (currentTarget as Element).setAttribute("href", presignedLink(ask));
  return (
    <a class="button" download="" href={presignedLink(ask)} onClick={renew} onContextMenu={renew}>
      {label}
    </a>
  );
}

/** The heading of a view in a bucket. Folders that the key cannot list are not links. */
export function Breadcrumbs(
  props: Parent & { bucket: string; path: string; last?: string },
): JSX.Element {
  const { bucket, last } = props;
  const entrances = grantedPrefixes(bucket);
  const names = [bucket, ...(props.path.match(/[^/]*\//g) ?? [])];
  const step = (name: string, at: number): JSX.Element => {
    const folder = names.slice(1, at + 1).join("");
    const prefix = entrances.some((each) => folder.startsWith(each))
      ? folder
      : entrances.find((each) => parentPrefix(each) === folder);
    const text = name.length > 1 ? name.replace(/\/$/, "") : name;
    return <SafeText text={text} to={prefix === undefined ? undefined : { bucket, prefix }} />;
  };
  return (
    <div class="row">
      <h1 class="trail grow">
        {names.map(step)}
        {last && <SafeText text={last} />}
      </h1>
      {props.children}
    </div>
  );
}
