/**
 * The identities that a node's settings declare. They are tried on an empty directory at the start,
 * so that a mistake stops the node at once and changes nothing.
 */
import { EngineError } from "../../base/errors.ts";
import { Keyring } from "../api/auth/keys.ts";
import { NO_VALUE } from "../metadata/rows.ts";
import { applyDeclaration, type Declaration, declarationIn } from "./declaration.ts";
import { Directory } from "./directory.ts";

const zeros = (length: number): Uint8Array => new Uint8Array(length);

function parseYaml(text: string): unknown {
  try {
    return Bun.YAML.parse(text);
  } catch {
    // The parser's message may quote a secret.
    throw new EngineError("USAGE", "it is neither valid YAML nor JSON");
  }
}

/** Parses YAML or JSON. `ownKey` is the access key of the same settings, which may be a parent. Throws BAD_OPTION. */
export function parseIdentities(text: string, ownKey: string | undefined): Declaration {
  try {
    const declaration = declarationIn(parseYaml(text));
    const directory = new Directory(0, 0, new Keyring(zeros(32)), zeros);
    const row = { sealed: NO_VALUE, grants: [], createdMs: 0, isRevoked: false };
    if (ownKey !== undefined) directory.keys.set(ownKey, { ...row, name: null, identity: null });
    applyDeclaration(directory, declaration, "settings");
    return declaration;
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    const text = `--s3-identities-file or CAIRN_S3_IDENTITIES: ${cause.message}`;
    throw new EngineError("BAD_OPTION", text, { cause });
  }
}
