/**
 * A bucket's policy, lifecycle rules and CORS rules. The editor keeps the whole setting as JSON, so
 * nothing that its form does not know is lost. What is typed in the form is always part of what it saves.
 */
import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { hasDuplicateKey } from "../../base/json-text.ts";
import { SCHEMAS } from "../../s3/api/body/xml-schemas.ts";
import {
  describeCorsRule,
  describeDefaultOrigins,
  describeLifecycleRule,
  listOf,
  type Rule,
  type RuleDescription,
  statementText,
} from "../../s3/api/buckets/rule-words.ts";
import { jsonToXml, xmlToJson } from "../../s3/api/buckets/setting-json.ts";
import { checkOrigin, withExpiry, withPublicReading } from "../../s3/api/buckets/simple-rules.ts";
import { checkPlace, placePrefixOf } from "../../s3/policy/place.ts";
import { parsePolicy } from "../../s3/policy/policy.ts";
import { checkKey } from "../../s3/protocol/request.ts";
import { listPage } from "../api/objects.ts";
import { readXml } from "../api/read-xml.ts";
import { callS3, fetchXml, nullIfNotFound } from "../api/session.ts";
import { ifSettingIs, sha256Hex } from "../api/sign.ts";
import { Dialog, DialogButton, type FormReader, fieldsOf } from "../parts/dialog.tsx";
import { Await, Button, ErrorNotice, Field, SafeText, Section } from "../parts/elements.tsx";
import { messageOf, useLoad } from "../parts/state.ts";
import { Effects, fetchAccess } from "./access.tsx";
import { versioningOf } from "./delete.tsx";

/** The other settings that decide what a bucket's rules do. */
type Surroundings = {
  readonly bucket: string;
  readonly versioning: string;
  readonly isRestricted: boolean;
  /** The sites that may use a bucket without CORS rules, or null if the node has not said. */
  readonly defaultOrigins: readonly string[] | null;
};

type Kind = {
  readonly name: string;
  readonly title: string;
  /** The root element of the setting's XML, or null if the node takes JSON. */
  readonly root: string | null;
  /** The JSON field that holds the list of rules. */
  readonly list: string;
  none(around: Surroundings): string;
  readonly form: JSX.Element;
  readonly verb: string;
  words(rules: Rule[], around: Surroundings): RuleDescription[];
  /** Adds the form's rule. Throws if that rule could have no effect. */
  withTyped(rules: Rule[], field: FormReader, around: Surroundings): Rule[];
};

const BLOCKED = "This bucket blocks public access, so its policy cannot publish anything.";
const PLACE_HINT =
  "A folder, or NAME* for every name that begins like this. * alone is the whole bucket.";

function prefixIn(field: FormReader): string {
  if (field("place") === "") throw new Error("Name a folder, or type * for the whole bucket.");
  return checkKey(placePrefixOf(field("place")));
}

/** Throws if a typed place can match nothing. A key that may not list is judged as if nothing were there. */
const checkTypedPlace = (bucket: string, typed: string): Promise<void> =>
  checkPlace(typed, async (prefix) => {
    const page = await listPage({ bucket, prefix }, { "max-keys": "1" }).catch(() => null);
    return page?.items[0]?.key ?? null;
  });

export const RULE_KINDS: readonly Kind[] = [
  {
    name: "policy",
    title: "Policy",
    root: null,
    list: "Statement",
    none: () => "There is no policy.",
    form: <Field label="Prefix to publish" name="place" hint={PLACE_HINT} />,
    verb: "Add public reading",
    words(rules, { bucket }) {
      if (rules.length > 0) parsePolicy(JSON.stringify({ Statement: rules }), bucket);
      return rules.map((rule) => ({ text: statementText(rule), isRisky: false }));
    },
    withTyped(rules, field, { bucket, isRestricted }) {
      if (isRestricted) throw new Error(BLOCKED);
      return withPublicReading(rules, { bucket, prefix: prefixIn(field) });
    },
  },
  {
    name: "lifecycle",
    title: "Lifecycle rules",
    root: "LifecycleConfiguration",
    list: "Rules",
    none: () => "Nothing is deleted by age.",
    form: (
      <>
        <Field label="Prefix" name="place" hint={`${PLACE_HINT} Existing objects count too.`} />
        <Field label="Days to keep objects" name="days" type="number" min="1" />
        <Field label="Days to keep old versions" name="old" type="number" min="1" />
        <Field label="Days to keep unfinished uploads" name="parts" type="number" min="1" />
      </>
    ),
    verb: "Add rule",
    words: (rules, { versioning }) => rules.map((rule) => describeLifecycleRule(rule, versioning)),
    withTyped(rules, field) {
      const prefix = prefixIn(field);
      const daysIn = (name: string): number | null => (field(name) ? Number(field(name)) : null);
      const days = { current: daysIn("days"), old: daysIn("old"), uploads: daysIn("parts") };
      if (!Object.values(days).some(Boolean)) throw new Error("Give a number of days as well.");
      const all = withExpiry(rules, prefix, days, sha256Hex);
      // The place's rule comes last. It keeps the days for which the form is empty.
      const added = all.at(-1);
      const earlier = rules.find(({ ID, Status }) => ID === added?.ID && Status === "Enabled");
      return all.with(-1, { ...earlier, ...added });
    },
  },
  {
    name: "cors",
    title: "CORS rules",
    root: "CORSConfiguration",
    list: "CORSRules",
    none: ({ defaultOrigins }) => describeDefaultOrigins(defaultOrigins),
    form: (
      <>
        <Field label="Site" name="origin" placeholder="https://app.example" />
        <Field label="Also uploads and deletes" name="writes" type="checkbox" />
      </>
    ),
    verb: "Add site",
    words: (rules) => rules.map(describeCorsRule),
    withTyped(rules, field) {
      checkOrigin(field("origin"));
      const rule = {
        AllowedOrigins: [field("origin")],
        AllowedMethods: ["GET", "HEAD", ...(field("writes") ? ["PUT", "POST", "DELETE"] : [])],
        AllowedHeaders: ["*"],
        ExposeHeaders: ["ETag"],
      };
      return [...rules, rule];
    },
  },
];

type Props = { readonly bucket: string; readonly kind: Kind };

const pretty = (setting: Rule): string => JSON.stringify(setting, null, 2);

function RuleList(props: {
  none: string;
  words: readonly RuleDescription[];
  remove?(at: number): void;
}): JSX.Element {
  return (
    <>
      {props.words.length === 0 && <p class="muted">{props.none}</p>}
      {props.words.map(({ text, isRisky }, at) => (
        <div class={`note row ${isRisky ? "warn" : ""}`}>
          <p class="grow">
            <SafeText text={text} />
          </p>
          {props.remove && <Button label="Remove" onClick={() => props.remove?.(at)} />}
        </div>
      ))}
    </>
  );
}

/** A setting as JSON, and its document as the node sent it, or null if it is not set. */
type Stored = { readonly setting: Rule; readonly document: string | null };

async function storedOf(bucket: string, { name, root, list }: Kind): Promise<Stored> {
  const answer = await callS3({ path: bucket, query: { [name]: "" } }).catch(nullIfNotFound);
  const document = answer?.responseText ?? null;
  if (document === null)
    return { document, setting: { ...(root === null && { Version: "2012-10-17" }), [list]: [] } };
  if (root === null) return { document, setting: JSON.parse(document) };
  return { document, setting: xmlToJson(readXml(document), root, SCHEMAS[root] ?? {}) };
}

/** A setting that the key may not read counts as off, which makes a rule sound no safer than it is. */
async function surroundingsOf(bucket: string): Promise<Surroundings> {
  const [versioning, blocks, access] = await Promise.all([
    versioningOf(bucket),
    fetchXml({ path: bucket, query: { publicAccessBlock: "" } }).catch(() => null),
    fetchAccess({ bucket, as: "" }).catch(() => null),
  ]);
  const isRestricted = blocks?.flag("RestrictPublicBuckets") === true;
  return {
    bucket,
    versioning: versioning ?? "",
    isRestricted,
    defaultOrigins: access?.defaultOrigins ?? null,
  };
}

export function Rules({ bucket, kind }: Props): JSX.Element {
  const loaded = useLoad(async () => {
    const [read, around] = await Promise.all([storedOf(bucket, kind), surroundingsOf(bucket)]);
    return { read, around, words: kind.words(listOf(read.setting[kind.list]), around) };
  });
  const editor = loaded.value && <Editor kind={kind} {...loaded.value} />;
  return (
    <Section
      title={kind.title}
      actions={editor && <DialogButton label="Edit">{editor}</DialogButton>}
    >
      {kind.name === "policy" && loaded.value?.around.isRestricted && <p class="note">{BLOCKED}</p>}
      <Await for={loaded}>
        {({ words, around }) => <RuleList none={kind.none(around)} words={words} />}
      </Await>
    </Section>
  );
}

/** The result of `work`, or why there is none. */
function attempt<T>(work: () => T): { value?: T; error?: string } {
  try {
    return { value: work() };
  } catch (error) {
    return { error: messageOf(error) };
  }
}

/** Reads the editor's JSON. Throws unless it has rules that can be described. */
function draftOf(text: string, kind: Kind, around: Surroundings): { setting: Rule; rules: Rule[] } {
  const setting = attempt(() => JSON.parse(text)).value;
  const rules = [setting?.[kind.list]].flat();
  if (rules.some((rule) => !(rule instanceof Object)))
    throw new Error(`This is not JSON with a list of valid "${kind.list}".`);
  if (hasDuplicateKey(text, setting)) throw new Error("Two members have the same name.");
  kind.words(rules, around);
  return { setting, rules };
}

type EditorProps = { readonly kind: Kind; readonly read: Stored; readonly around: Surroundings };

function Editor({ kind, read, around }: EditorProps): JSX.Element {
  const stored = pretty(read.setting);
  const [text, setText] = useState(stored);
  const fieldset = useRef<HTMLFieldSetElement | null>(null);
  const inputs = (): HTMLInputElement[] => [...(fieldset.current?.querySelectorAll("input") ?? [])];
  const [field, setField] = useState(() => fieldsOf(null));
  const readForm = (): void => setField(() => fieldsOf(fieldset.current?.form ?? null));
  const isTyped = inputs().some(({ name }) => field(name) !== "");
  const { value: draft, error } = attempt(() => draftOf(text, kind, around));
  const typed = draft && isTyped ? attempt(() => kind.withTyped(draft.rules, field, around)) : {};
  const rules = typed.value ?? draft?.rules ?? [];
  const place = field("place");
  const placeError = useLoad(() => checkTypedPlace(around.bucket, place), place).error;
  const problem = typed.error ?? (placeError === undefined ? "" : messageOf(placeError));
  // The browser then refuses to submit the form.
  useLayoutEffect(() => inputs()[0]?.setCustomValidity(problem));
  const settingWith = (next: Rule[]): Rule => ({ ...draft?.setting, [kind.list]: next });
  /** Makes these the rules of the JSON. The form's own rule is among them, or has been removed. */
  const settle = (next: Rule[]): void => {
    for (const input of typed.value === undefined ? [] : inputs())
      Object.assign(input, input.type === "checkbox" ? { checked: false } : { value: "" });
    setText(pretty(settingWith(next)));
    readForm();
  };
  const add = async (): Promise<void> => {
    const isFit = await checkTypedPlace(around.bucket, place).then(
      () => true,
      () => false,
    );
    if (fieldset.current?.form?.reportValidity() && isTyped && isFit) settle(rules);
    inputs()[0]?.focus();
  };
  const save = async (): Promise<unknown> => {
    const target = {
      path: around.bucket,
      query: { [kind.name]: "" },
      headers: ifSettingIs(read.document),
    };
    await checkTypedPlace(around.bucket, place);
    if (rules.length === 0) return callS3({ ...target, method: "DELETE" });
    for (const rule of rules) listOf(rule.AllowedOrigins).forEach(checkOrigin);
    const setting = settingWith(rules);
    const json = isTyped ? pretty(setting) : text;
    return callS3({
      ...target,
      method: "PUT",
      body: kind.root ? jsonToXml(kind.root, setting) : json,
    });
  };
  const isBlocked = !draft || (text === stored && !isTyped);
  return (
    <Dialog title={kind.title} verb="Save" action={save} isBlocked={isBlocked}>
      <fieldset class="stack" ref={fieldset} disabled={!draft} onInput={readForm}>
        {kind.form}
        {problem && (
          <small class="bad" role="status">
            <SafeText text={problem} />
          </small>
        )}
        <Button label={kind.verb} onClick={add} />
      </fieldset>
      <details>
        <summary>Edit as JSON</summary>
        <textarea
          aria-label="JSON"
          rows={12}
          spellcheck={false}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
      </details>
      <h3>After saving</h3>
      <ErrorNotice error={error} />
      {draft && (
        <RuleList
          none={kind.none(around)}
          words={kind.words(rules, around)}
          remove={(at) => settle(rules.toSpliced(at, 1))}
        />
      )}
      {draft && kind.name === "policy" && (
        <Effects
          bucket={around.bucket}
          change={{
            kind: "bucket",
            policy: rules.length === 0 ? null : JSON.stringify(settingWith(rules)),
          }}
        />
      )}
    </Dialog>
  );
}
