/**
 * Decides what an empty variable does to a token or a TLS setting (docs/reference/settings.md). A lost
 * `.env` file empties variables too, and a lost mount takes the files with it. So only the `--config`
 * file removes such a setting.
 */

type Table = Readonly<Record<string, unknown>>;
/** Parsed TOML, by section and key. */
type Values = Readonly<Record<string, Table>>;

/** An empty variable, with its option and the setting of that. `secret-file` may set the join token instead. */
export type EmptyVariable = {
  readonly option: string;
  readonly variable: string;
  readonly section: string;
  readonly setting: string;
};
export type VariableVerdict = EmptyVariable & {
  /** The key that `config.toml` has, such as `logToken` or `logTokenFile`. */
  readonly key: string;
  /** What happens to the setting. It is `overridden` if the `--config` file removes or replaces it. */
  readonly fate: "kept" | "overridden";
};

type Start = {
  readonly stored: Values;
  /** The values from the `--config` file. */
  readonly file: Values;
  /** The secret given for this start, as a token or an absolute path. */
  readonly secret: string | undefined;
  readonly givesAdminToken: boolean;
};

const tokenIn = (listen: Table | undefined, name: string): unknown =>
  listen?.[name] ?? listen?.[`${name}File`];

/** Decides whether each empty variable's setting is kept or removed. Settings that are not stored are skipped. */
export function judgeEmptyVariables(
  empty: readonly EmptyVariable[],
  start: Start,
): { verdicts: VariableVerdict[]; isSecretForJoining: boolean } {
  const admin = tokenIn(start.stored["listen"], "adminToken");
  const join = tokenIn(start.stored["listen"], "joinToken");
  const hasOwnAdminToken = join !== undefined && join !== admin && start.secret !== admin;
  const verdicts = empty.flatMap((each) => {
    if (each.option === "secret-file" && (start.givesAdminToken || hasOwnAdminToken))
      return verdictOn(each, "joinToken", start);
    // The stored admin token is the secret, so a new secret must still replace it.
    if (each.option === "admin-token-file" && start.secret !== undefined && !hasOwnAdminToken)
      return [];
    return verdictOn(each, each.setting, start);
  });
  const sparesAdminToken = ({ option, key, fate }: VariableVerdict): boolean =>
    key.startsWith("joinToken") || (option === "admin-token-file" && fate === "kept");
  return {
    verdicts,
    isSecretForJoining:
      start.givesAdminToken || (hasOwnAdminToken && verdicts.some(sparesAdminToken)),
  };
}

function verdictOn(empty: EmptyVariable, setting: string, start: Start): VariableVerdict[] {
  const { section } = empty;
  const [stored, file] = [start.stored[section] ?? {}, start.file[section] ?? {}];
  const pathKey = section === "tls" ? setting : `${setting}File`;
  const key = [pathKey, setting].find((each) => each in stored);
  if (key === undefined || file[key] !== undefined) return [];
  const isOverridden = key in file || tokenIn(file, setting) !== undefined;
  return [{ ...empty, key, fate: isOverridden ? "overridden" : "kept" }];
}
