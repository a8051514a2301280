/**
 * Masks the parts of a command's output that differ between runs, so that the manual can show real
 * output. Each mask matches only the form of its value. The words around it are still compared, and so
 * are values that follow from the input, such as ETags, leaf hashes and the sizes of objects.
 */
type Mask = readonly [command: RegExp, varying: RegExp, replacement: string];

const ANY = /^/;

/** The masks apply in this order. An empty replacement is for a clause that some runs lack. */
const MASKS: readonly Mask[] = [
  // The width of a column follows its values.
  [ANY, /(?<=\S) {2,}/g, "  "],

  // Random names and ports.
  [ANY, /\b[0-9a-f]{8}\b/g, "<cluster>"],
  [ANY, /(?<=\b(ID|audit) )[0-9a-f]{64}\b/g, "<audit>"],
  [ANY, /\bCK[0-9A-F]{18}\b/g, "<access key>"],
  [ANY, /(?<=SECRET_ACCESS_KEY=)\S{40}$/g, "<secret>"],
  [ANY, /(?<=127\.0\.0\.1:)\d+/g, "<port>"],
  [/repl .*--from/, /(?<=root )[0-9a-f]{64}$/g, "<root>"],

  // A store's revisions begin at its version, which background work raises too.
  [/backup restore .*--only kv/, /(?<=^restored .* at revision )\d+$/g, "<revision>"],

  // Times.
  [ANY, /\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d{3})?|(?<="timeMs":)\d{13}/g, "<time>"],
  [ANY, /\b(\d+m )?\d+(\.\d+)?( s| seconds?|s)\b/g, "<duration>"],
  [
    /cairn status/,
    /(?<=^last scrub:)(,? (store|log|volumes|s3) (none|<duration> ago))+$/g,
    "<ages>",
  ],
  [/rehearse/, /(?<= {2})none\b/g, "<duration>"],
  [
    /rehearse/,
    /(, and no pause|; the longest pause is <duration>, of (kv|log receipts|log signing|s3|volume vol0))$/g,
    "<pause>",
  ],

  // Versions of the store and indexes of the log, which the nodes' own writes use too.
  [ANY, /(?<=version |[vV]ersion":|up at |holder number )\d+/g, "<version>"],
  [/kv (put|delete|txn)/, /^\d+$/g, "<version>"],
  [/kv (list|watch)/, /(?<=\t)\d+(?=\t)/g, "<version>"],
  [/backup list/, /(?<=<cluster> {2})\d+/g, "<version>"],
  [/cairn status/, /(?<=(primary|secondary) {2})\d+/g, "<version>"],
  [/s3 (proof|verify)/, /(?<=entry )\d+/g, "<index>"],

  // The sizes of compressed files.
  [/backup|debug capture/, /[\d.]+ (B|KiB)\b/g, "<size>"],
  [/backup verify/, /\d+(?= files)/g, "<count>"],

  // Which node leads, and how far the nodes beyond a quorum have come.
  [ANY, /(?<=leader |owner )[abc]\b/g, "<node>"],
  [ANY, /(?<=vol0: epoch )\d+/g, "<epoch>"],
  [/cairn status/, /(?<= {2})leader,/g, ""],
  [/log verify/, /, cosigned by(,? cairn\/<cluster>\/[bc])+$/g, ""],
  [/store diff/, /, \d+ keys left out$/g, ""],
  [/merge (fetch|dist)/, /(?<=(repeats|published|cosigned|owed) )\d/g, "<count>"],
  [/s3 gc/, /(?<= {2})(0|1 \(97\.7 KiB\))/g, "<chunks>"],
];

export function masked(command: string, line: string): string {
  return MASKS.filter(([commands]) => commands.test(command)).reduce(
    (text, [, varying, replacement]) => text.replace(varying, replacement),
    line,
  );
}

const SIZE = String.raw`[\d.]+ (B|[KMG]iB)`;

/** The lines that a command prints only if it takes some seconds, as on a busy machine. */
const PROGRESS: readonly (readonly [command: RegExp, line: RegExp])[] = [
  [ANY, /^(trying again|waiting): /],
  [/cairn backup/, new RegExp(String.raw`^[\w -]+: ${SIZE}( of ${SIZE})?$`)],
  [
    /cairn s3 (audit|history|proof|verify)/,
    /^waiting for a newer checkpoint than that of \d+ entries$/,
  ],
  [
    /cairn s3 (audit|history|proof|verify)/,
    /^\S+: ((scanned|read|hashed) \d+ of \d+ (entries of the log|records|versions)|listed \d+ [a-z ]+)$/,
  ],
  [
    /cairn s3 (put|get)/,
    new RegExp(String.raw`^${SIZE}( of ${SIZE} \(\d+ %\))?, ${SIZE}/s(, \d+ of \d+ files)?$`),
  ],
  [/cairn s3 (du|bucket quota)/, new RegExp(String.raw`^\S+: ${SIZE} (counted )?so far$`)],
  [/cairn s3 gc/, /^[abc]: /],
  [/cairn log publish/, /^\S+: \d+ tiles? written$/],
  [/cairn log verify/, /^\S+: \d+ of \d+ entries$/],
  [/store diff/, /^(\d+ rows compared|rows read: \d+ of \S+, \d+ of \S+)$/],
];

export function withoutProgress(command: string, text: string): string {
  const forms = PROGRESS.filter(([commands]) => commands.test(command));
  return text
    .split("\n")
    .filter((line) => !forms.some(([, form]) => form.test(line)))
    .join("\n");
}
