/**
 * The NBD handshake, fixed newstyle: options until the client has chosen an export.
 * An unknown or malformed option gets the protocol's error and the handshake goes on. Only a bad
 * magic number, unknown client flags or an oversized option close the connection.
 */
import { concatBytes, equalBytes, readU32be, u32be, u64be, utf8 } from "../../base/bytes.ts";
import { type Task, TaskScope } from "../../host/task.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { Lineage } from "../attach/lineage.ts";
import { isClientTag, isIdentityDigest, withIdentityDigest } from "../owner/clients/generations.ts";
import { NbdInput } from "./input.ts";
import {
  ALLOCATION,
  EXPORT_FLAG,
  GREETING,
  HANDSHAKE,
  INFO,
  OPTION,
  OPTION_MAGIC,
  OPTION_REPLY,
  OPTION_REPLY_MAGIC,
  PAYLOAD_BYTES_MAX,
  readU16be,
  u16be,
} from "./protocol.ts";

export type Export = {
  readonly name: string;
  readonly description: string;
  readonly sizeBytes: number;
  readonly isReadOnly: boolean;
  /** Whether only one connection may write, so that a client must not spread its writes over several. */
  readonly hasOneWriter?: boolean;
  /** The meta contexts that tell which blocks have changed. */
  readonly changeContexts?: readonly string[];
  /** The volume's identity and epoch history. Only `cairn volume attach` is sent them. */
  readonly lineage?: Lineage;
};
/** What the client has negotiated. */
export type NegotiatedOptions = {
  readonly isStructured: boolean;
  /** Whether the client chose the meta context `base:allocation`. */
  readonly hasContext: boolean;
  /** The tag with which a connection of `cairn volume attach` identified itself. */
  readonly tag?: string;
  /** The read-only flag that NBD_OPT_INFO has just reported, which NBD_OPT_GO must repeat. */
  readonly isReadOnly?: boolean;
  /** The meta contexts for changed blocks. Their IDs follow that of `base:allocation`. */
  readonly changeContexts?: readonly string[];
};

/** Why a client gets no export. `isTemporary`: the export may exist, and a later try may succeed. */
export type ExportRefusal = {
  readonly refused: string;
  readonly isTemporary: boolean;
  /** The client's token has no grant for the export. */
  readonly isDenied?: boolean;
};

export type TokenVerdict = "admitted" | "wrong-token" | "no-grant" | "not-ready";

/** A handshake to resume: what was negotiated so far, and the input starting at the option that opens an export. */
export type HandshakeProgress = {
  readonly wantsZeroes: boolean;
  readonly isStructured: boolean;
  readonly tag: string;
  readonly chosen: { readonly name: string; readonly contexts: readonly string[] } | null;
  readonly told: { readonly name: string; readonly isReadOnly: boolean } | null;
  readonly input: Uint8Array;
};

export type HandshakeHooks<E extends Export> = {
  write(bytes: Uint8Array): void;
  /** Closes the connection after what was written. */
  close(): void;
  list(): Task<readonly E[]>;
  /** The export of this name, or why there is none. The empty name is the default export. */
  find(name: string): Task<E | ExportRefusal>;
  /** The export as this client would get it now. */
  describe?(found: E, terms: NegotiatedOptions): Export;
  /** Gets ready to serve the export. Returns it as this client gets it, or why it cannot. */
  open(found: E, terms: NegotiatedOptions): Task<Export | ExportRefusal>;
  /** Offers to continue the handshake elsewhere, from the state that `progress` returns. True ends it here. */
  moves?(found: E, progress: () => HandshakeProgress): boolean;
  /** Starts NBD's transmission phase. `rest` is what the client has already sent for it. */
  start(rest: Uint8Array): void;
  /** The node's fingerprint, which any client may request, even before TLS. */
  readonly fingerprint?: string | undefined;
  /** Why this client may neither list nor open an export, if it may not. */
  readonly refusal?: string | undefined;
  /** Takes the client's token, on a port that asks for one. */
  readonly takeToken?: ((token: string) => Task<TokenVerdict>) | undefined;
  /** The server's TLS support, if it has any. After `start`, all bytes in both directions are encrypted. */
  readonly tls?: { readonly isRequired: boolean; start(): void } | undefined;
};

const OPTION_HEADER_BYTES = 16;
const OPTION_BYTES_MAX = 64 * 1_024;
const NAME_BYTES_MAX = 4_096;
const OPTIONS_MAX = 1_024;
const TLS_REQUIRED =
  "this server requires TLS: use nbds://, or in qemu, which has no such URI, the option tls-creds (docs/security.md#tls)";
/** Input that may wait while an option is being answered. */
const INPUT_BYTES_MAX = 4 * 1_024 * 1_024;
const PADDING_BYTES = 124;

const names = new TextDecoder();

export class Handshake<E extends Export> {
  private readonly hooks: HandshakeHooks<E>;
  private readonly input = new NbdInput();
  private readonly tasks = new TaskScope();
  private wantsZeroes = true;
  private isStructured = false;
  private isEncrypted = false;
  private tag = "";
  /** The meta contexts that were chosen, and for which export. */
  private chosen: HandshakeProgress["chosen"] = null;
  /** The export and access that the last option reported, if that option was NBD_OPT_INFO. */
  private told: HandshakeProgress["told"] = null;
  private hasMoved = false;

  /** Starts a handshake. For a `resumed` one, the caller must push the saved input. */
  constructor(hooks: HandshakeHooks<E>, resumed: HandshakeProgress | null = null) {
    this.hooks = hooks;
    if (resumed !== null) {
      this.wantsZeroes = resumed.wantsZeroes;
      this.isStructured = resumed.isStructured;
      this.chosen = resumed.chosen;
      this.tag = resumed.tag;
      this.told = resumed.told;
    }
    this.tasks.run(resumed === null ? this.negotiate() : this.answerAll(), (isOpen) => {
      if (isOpen) hooks.start(this.input.next(this.input.bytes) as Uint8Array);
      else if (!this.hasMoved) hooks.close();
    });
  }

  push(chunk: Uint8Array): void {
    this.input.push(chunk);
    if (this.input.bytes > INPUT_BYTES_MAX) {
      this.stop();
      this.hooks.close();
    }
    this.input.wake();
  }

  stop(): void {
    this.tasks.stop();
  }

  /** Runs the handshake, and returns whether an export was opened. */
  private *negotiate(): Task<boolean> {
    const known = HANDSHAKE.fixedNewstyle | HANDSHAKE.noZeroes;
    this.hooks.write(concatBytes(utf8(GREETING), u16be(known)));
    const flags = readU32be(yield* this.input.waitFor(4), 0);
    if ((flags & ~known) !== 0) return false;
    this.wantsZeroes = (flags & HANDSHAKE.noZeroes) === 0;
    return yield* this.answerAll();
  }

  private *answerAll(): Task<boolean> {
    for (let count = 0; count < OPTIONS_MAX; count++) {
      const header = yield* this.input.waitFor(OPTION_HEADER_BYTES);
      if (!equalBytes(header.subarray(0, 8), utf8(OPTION_MAGIC))) return false;
      const [option, length] = [readU32be(header, 8), readU32be(header, 12)];
      if (length > OPTION_BYTES_MAX) {
        if (option !== OPTION.exportName)
          this.refuse(
            option,
            OPTION_REPLY.tooBig,
            `the option has more than ${OPTION_BYTES_MAX} bytes`,
          );
        return false;
      }
      const isOpen = yield* this.answer(option, yield* this.input.waitFor(length));
      if (isOpen !== null) return isOpen;
    }
    return false;
  }

  /** Answers an option. Returns null if the handshake goes on, and else whether an export is open. */
  private *answer(option: number, data: Uint8Array): Task<boolean | null> {
    const { tls, fingerprint, refusal } = this.hooks;
    if (option !== OPTION.go) this.told = null;
    if (option === OPTION.cairnNode && fingerprint !== undefined)
      return this.reply(option, OPTION_REPLY.ack, utf8(fingerprint));
    if (option === OPTION.startTls && tls !== undefined) return this.startTls(tls, data);
    if (tls?.isRequired === true && !this.isEncrypted && option !== OPTION.abort)
      return option === OPTION.exportName
        ? false
        : this.refuse(option, OPTION_REPLY.tlsRequired, TLS_REQUIRED);
    if (refusal !== undefined && option !== OPTION.abort)
      return option === OPTION.exportName
        ? false
        : this.refuse(option, OPTION_REPLY.policy, refusal);
    const takesNoData = option === OPTION.list || option === OPTION.structuredReply;
    if (takesNoData && data.length > 0)
      return this.refuse(option, OPTION_REPLY.invalid, "this option takes no data");
    switch (option) {
      case OPTION.exportName:
        return yield* this.exportName(data);
      case OPTION.abort:
        this.reply(option, OPTION_REPLY.ack);
        return false;
      case OPTION.list:
        for (const { name } of yield* this.hooks.list())
          this.reply(option, OPTION_REPLY.server, u32be(utf8(name).length), utf8(name));
        return this.reply(option, OPTION_REPLY.ack);
      case OPTION.structuredReply:
        this.isStructured = true;
        return this.reply(option, OPTION_REPLY.ack);
      case OPTION.cairnClient:
        if (!isClientTag(names.decode(data)))
          return this.refuse(option, OPTION_REPLY.invalid, "malformed option data");
        this.tag = names.decode(data);
        return this.reply(option, OPTION_REPLY.ack);
      case OPTION.cairnIdentity:
        if (!isClientTag(this.tag) || !isIdentityDigest(names.decode(data)))
          return this.refuse(option, OPTION_REPLY.invalid, "malformed option data");
        this.tag = withIdentityDigest(this.tag, names.decode(data));
        return this.reply(option, OPTION_REPLY.ack);
      case OPTION.cairnToken:
        return yield* this.token(data);
      case OPTION.info:
      case OPTION.go:
        return yield* this.info(option, data);
      case OPTION.listContexts:
      case OPTION.setContexts:
        return yield* this.contexts(option, data);
      default:
        return this.refuse(option, OPTION_REPLY.unsupported, `option ${option} is not supported`);
    }
  }

  /** Handles STARTTLS. Nothing that was sent or agreed in clear text may have an effect inside TLS. */
  private startTls(tls: { start(): void }, data: Uint8Array): false | null {
    if (this.isEncrypted || data.length > 0)
      return this.refuse(OPTION.startTls, OPTION_REPLY.invalid, "TLS starts once, without data");
    if (this.input.bytes > 0) return false;
    this.isEncrypted = true;
    this.isStructured = false;
    this.chosen = null;
    this.tag = "";
    this.reply(OPTION.startTls, OPTION_REPLY.ack);
    tls.start();
    return null;
  }

  /** Handles a token. A connection has one try. */
  private *token(data: Uint8Array): Task<false | null> {
    const { takeToken } = this.hooks;
    const option = OPTION.cairnToken;
    if (takeToken === undefined)
      return this.refuse(option, OPTION_REPLY.unsupported, "only the admin port takes a token");
    const verdict = yield* takeToken(names.decode(data));
    if (verdict === "admitted") return this.reply(option, OPTION_REPLY.ack);
    if (verdict === "not-ready")
      this.refuse(option, OPTION_REPLY.shutdown, "this node cannot check the token now");
    else this.refuse(option, OPTION_REPLY.invalid, "the token is wrong");
    return false;
  }

  /** Handles the old option EXPORT_NAME, which can report an error only by closing. */
  private *exportName(data: Uint8Array): Task<boolean> {
    const name = names.decode(data);
    const found = yield* this.hooks.find(name);
    if (!("refused" in found) && this.moves(found, OPTION.exportName, data)) return false;
    const opened = "refused" in found ? found : yield* this.hooks.open(found, this.termsFor(name));
    if ("refused" in opened) return false;
    this.hooks.write(
      concatBytes(this.sizeAndFlags(opened), new Uint8Array(this.wantsZeroes ? PADDING_BYTES : 0)),
    );
    return true;
  }

  private *info(option: number, data: Uint8Array): Task<boolean | null> {
    const name = stringAt(data, 0);
    const count = name !== null && name.end + 2 <= data.length ? readU16be(data, name.end) : 0;
    if (name === null || name.end + 2 + 2 * count !== data.length)
      return this.refuse(option, OPTION_REPLY.invalid, "malformed option data");
    const found = yield* this.find(option, name);
    if (found === null) return null;
    if (option === OPTION.go && this.moves(found, option, data)) return false;
    const terms = this.termsFor(name.text);
    const opened =
      option === OPTION.go
        ? yield* this.hooks.open(found, terms)
        : (this.hooks.describe?.(found, terms) ?? found);
    if ("refused" in opened) return this.turnAway(option, opened);
    this.told = { name: name.text, isReadOnly: opened.isReadOnly };
    const wanted = Array.from({ length: count }, (_, at) => readU16be(data, name.end + 2 + 2 * at));
    this.reply(option, OPTION_REPLY.info, u16be(INFO.export), this.sizeAndFlags(opened));
    if (opened.lineage !== undefined)
      this.reply(
        option,
        OPTION_REPLY.info,
        u16be(INFO.cairnLineage),
        utf8(JSON.stringify(opened.lineage)),
      );
    if (wanted.includes(INFO.name))
      this.reply(option, OPTION_REPLY.info, u16be(INFO.name), utf8(found.name));
    if (wanted.includes(INFO.description))
      this.reply(option, OPTION_REPLY.info, u16be(INFO.description), utf8(found.description));
    this.reply(
      option,
      OPTION_REPLY.info,
      u16be(INFO.blockSize),
      u32be(1),
      u32be(BLOCK_BYTES),
      u32be(PAYLOAD_BYTES_MAX),
    );
    this.reply(option, OPTION_REPLY.ack);
    return option === OPTION.go ? true : null;
  }

  private *contexts(option: number, data: Uint8Array): Task<null> {
    const isSet = option === OPTION.setContexts;
    if (isSet) this.chosen = null;
    if (!this.isStructured)
      return this.refuse(option, OPTION_REPLY.invalid, "negotiate structured replies first");
    const name = stringAt(data, 0);
    const queries = name === null ? null : stringsAt(data, name.end);
    if (name === null || queries === null)
      return this.refuse(option, OPTION_REPLY.invalid, "malformed option data");
    const found = yield* this.find(option, name);
    if (found === null) return null;
    // A list may ask for everything, or for all names that begin with a part up to a colon.
    const isWanted = (context: string): boolean =>
      queries.includes(context) ||
      (!isSet &&
        (queries.length === 0 ||
          queries.some((query) => query.endsWith(":") && context.startsWith(query))));
    const contexts = [ALLOCATION.name, ...(found.changeContexts ?? [])].filter(isWanted);
    const firstId = ALLOCATION.id + (contexts[0] === ALLOCATION.name ? 0 : 1);
    for (const [at, context] of contexts.entries())
      this.reply(option, OPTION_REPLY.context, u32be(isSet ? firstId + at : 0), utf8(context));
    if (isSet) this.chosen = { name: name.text, contexts };
    return this.reply(option, OPTION_REPLY.ack);
  }

  private moves(found: E, option: number, data: Uint8Array): boolean {
    const { wantsZeroes, isStructured, chosen, tag, told: reported } = this;
    const progress = (): HandshakeProgress => {
      const rest = this.input.next(this.input.bytes) as Uint8Array;
      const input = concatBytes(utf8(OPTION_MAGIC), u32be(option), u32be(data.length), data, rest);
      return { wantsZeroes, isStructured, chosen, tag, told: reported, input };
    };
    this.hasMoved = this.hooks.moves?.(found, progress) === true;
    return this.hasMoved;
  }

  /** Looks up an export, or refuses the option and returns null. */
  private *find(option: number, name: { text: string; end: number }): Task<E | null> {
    if (name.end - 4 > NAME_BYTES_MAX)
      return this.refuse(
        option,
        OPTION_REPLY.tooBig,
        `the name has more than ${NAME_BYTES_MAX} bytes`,
      );
    const found = yield* this.hooks.find(name.text);
    return "refused" in found ? this.turnAway(option, found) : found;
  }

  /** Refuses an export. Clients treat "unknown" as final, and "shutdown" is NBD's only temporary error. */
  private turnAway(option: number, { refused, isTemporary, isDenied }: ExportRefusal): null {
    if (isDenied) return this.refuse(option, OPTION_REPLY.policy, refused);
    return this.refuse(option, isTemporary ? OPTION_REPLY.shutdown : OPTION_REPLY.unknown, refused);
  }

  private termsFor(name: string): NegotiatedOptions {
    const contexts = this.chosen?.name === name ? this.chosen.contexts : [];
    const changeContexts = contexts.filter((context) => context !== ALLOCATION.name);
    const { isStructured, tag } = this;
    const terms = {
      isStructured,
      hasContext: contexts[0] === ALLOCATION.name,
      ...(tag && { tag }),
      ...(this.told?.name === name && { isReadOnly: this.told.isReadOnly }),
    };
    return changeContexts.length === 0 ? terms : { ...terms, changeContexts };
  }

  private sizeAndFlags({ sizeBytes, isReadOnly, hasOneWriter }: Export): Uint8Array {
    const {
      hasFlags,
      readOnly,
      flush,
      fua,
      trim,
      writeZeroes,
      dontFragment,
      multiConn,
      cache,
      fastZero,
    } = EXPORT_FLAG;
    const writing = isReadOnly ? readOnly : fua | trim | writeZeroes | fastZero;
    const sharing = hasOneWriter === true && !isReadOnly ? 0 : multiConn;
    return concatBytes(
      u64be(sizeBytes),
      u16be(hasFlags | flush | sharing | cache | writing | (this.isStructured ? dontFragment : 0)),
    );
  }

  private reply(option: number, type: number, ...parts: readonly Uint8Array[]): null {
    const data = concatBytes(...parts);
    this.hooks.write(
      concatBytes(u64be(OPTION_REPLY_MAGIC), u32be(option), u32be(type), u32be(data.length), data),
    );
    return null;
  }

  private refuse(option: number, type: number, message: string): null {
    return this.reply(option, type, utf8(message));
  }
}

/** Reads a string with a 32-bit length prefix. Returns null if it runs past the end of the data. */
function stringAt(data: Uint8Array, at: number): { text: string; end: number } | null {
  if (at + 4 > data.length) return null;
  const end = at + 4 + readU32be(data, at);
  return end > data.length ? null : { text: names.decode(data.subarray(at + 4, end)), end };
}

/** Reads a count and that many length-prefixed strings. Returns null unless they end exactly with the data. */
function stringsAt(data: Uint8Array, start: number): string[] | null {
  if (start + 4 > data.length) return null;
  const strings: string[] = [];
  let at = start + 4;
  for (let left = readU32be(data, start); left > 0; left--) {
    const next = stringAt(data, at);
    if (next === null) return null;
    strings.push(next.text);
    at = next.end;
  }
  return at === data.length ? strings : null;
}
