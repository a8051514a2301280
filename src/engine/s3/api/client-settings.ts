/**
 * The settings with which other programs reach S3 and trust the cluster (docs/reference/access.md).
 * `cairn env`, `up --run`, `s3 bucket share` and the console all take them from here.
 */
import { shellQuote } from "../../base/text.ts";
import { REGION } from "../policy/keys.ts";

/** Variables that belong to another key, and would spoil this one. */
export const SESSION_VARIABLES = [
  "AWS_SESSION_TOKEN",
  "AWS_SECURITY_TOKEN",
  "AWS_CREDENTIAL_EXPIRATION",
] as const;

/** The variables that name the trusted authorities: for Go's programs, aws and boto3, curl, Node.js, rclone and restic. */
export const BUNDLE_VARIABLES = [
  "SSL_CERT_FILE",
  "REQUESTS_CA_BUNDLE",
  "CURL_CA_BUNDLE",
  "NODE_EXTRA_CA_CERTS",
  "RCLONE_CA_CERT",
  "RESTIC_CACERT",
] as const;
/** A variable that must be unset: aws prefers it to those above, and rclone 1.60 fails if it is set. */
export const RIVAL_BUNDLE = "AWS_CA_BUNDLE";

/** Where Debian, Red Hat, SUSE and macOS keep the public authorities. */
const SYSTEM_BUNDLES =
  "/etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem";

/** The name of a folder for the files with which aws finds one endpoint. */
export const folderNameOf = (endpoint: string): string => endpoint.replace(/[^\w.]+/g, "-");

const S3_TABLES = "s3/2006-03-01";

/** The files, by their paths below AWS_DATA_PATH, that send every request to `endpoint`, with the bucket in its path. */
export function botocoreFiles(endpoint: string): Record<string, string> {
  const { host, protocol } = new URL(endpoint);
  const partition = {
    partition: "aws",
    dnsSuffix: host,
    regionRegex: ".*",
    regions: {},
    defaults: { hostname: host, protocols: [protocol.slice(0, -1)], signatureVersions: ["v4"] },
    // With a partition endpoint, a client needs no region.
    services: {
      s3: { partitionEndpoint: REGION, endpoints: {}, defaults: { signatureVersions: ["s3v4"] } },
    },
  };
  const pathStyle = { ForcePathStyle: { builtIn: null, default: true } };
  return {
    "endpoints.json": JSON.stringify({ version: 3, partitions: [partition] }),
    [`${S3_TABLES}/endpoint-rule-set-1.sdk-extras.json`]: JSON.stringify({
      version: 1,
      merge: { parameters: pathStyle },
    }),
  };
}

/** The variables that name the endpoint, and define rclone's remote `cairn:` with the key of aws. */
export const endpointVariables = (endpoint: string, region: string): Record<string, string> => ({
  AWS_ENDPOINT_URL: endpoint,
  AWS_REGION: region,
  AWS_DEFAULT_REGION: region,
  RCLONE_CONFIG_CAIRN_TYPE: "s3",
  RCLONE_CONFIG_CAIRN_PROVIDER: "Other",
  RCLONE_CONFIG_CAIRN_ENDPOINT: endpoint,
  RCLONE_CONFIG_CAIRN_ENV_AUTH: "true",
  // These hide the key of a remote of that name in rclone's own file.
  RCLONE_CONFIG_CAIRN_ACCESS_KEY_ID: "",
  RCLONE_CONFIG_CAIRN_SECRET_ACCESS_KEY: "",
  RCLONE_CONFIG_CAIRN_NO_CHECK_BUCKET: "false",
});

export const exportLines = (variables: Readonly<Record<string, string>>): string[] =>
  Object.entries(variables).map(([name, value]) => `export ${name}=${shellQuote(value)}`);

/** The bundle keeps what the shell trusted before the first such script, and the public authorities. */
function trustLines(): string[] {
  const named = [RIVAL_BUNDLE, ...BUNDLE_VARIABLES].map((name) => `"\${${name}-}"`);
  const [before, bundle] = ['"$cairn_files/../before.pem"', '"$cairn_files/bundle.pem"'];
  return [
    `case "\${SSL_CERT_FILE-}" in */cairn/aws/*) ;; *) grep -hs '' ${named.join(" ")} > ${before} || true ;; esac`,
    `grep -hs '' "$cairn_files/ca-cert.pem" ${before} ${SYSTEM_BUNDLES} > ${bundle} || true`,
    `unset ${RIVAL_BUNDLE} CAIRN_CA`,
    ...BUNDLE_VARIABLES.map((name) => `export ${name}=${bundle}`),
  ];
}

export type ClientSettings = {
  readonly url: string;
  readonly accessKey: string;
  readonly secretKey: string;
  readonly sessionToken?: string | undefined;
  /** The certificate to trust as PEM text, or null if the clients need none. */
  readonly authority: string | null;
};

/**
 * A shell script for a machine without Cairn, which writes the files that it needs. It has no comments,
 * since zsh takes none that are pasted.
 */
export function settingsScript(settings: ClientSettings): string {
  const { url, accessKey, secretKey, sessionToken, authority } = settings;
  const files = { ...botocoreFiles(url), ...(authority !== null && { "ca-cert.pem": authority }) };
  return [
    `unset ${SESSION_VARIABLES.join(" ")} AWS_ENDPOINT_URL_S3`,
    ...exportLines({
      AWS_ACCESS_KEY_ID: accessKey,
      AWS_SECRET_ACCESS_KEY: secretKey,
      ...(sessionToken && { AWS_SESSION_TOKEN: sessionToken }),
      S3_ENDPOINT: url,
      ...endpointVariables(url, REGION),
      // Otherwise rclone tries to create the bucket before it copies one file, which few keys may.
      RCLONE_CONFIG_CAIRN_NO_CHECK_BUCKET: "true",
    }),
    `cairn_files="\${XDG_STATE_HOME:-$HOME/.local/state}/cairn/aws/${folderNameOf(url)}"`,
    'export AWS_DATA_PATH="$cairn_files"',
    `mkdir -p "$cairn_files/${S3_TABLES}"`,
    ...Object.entries(files).map(
      ([name, text]) => `printf '%s\\n' ${shellQuote(text.trim())} > "$cairn_files/${name}"`,
    ),
    ...(authority === null ? [] : trustLines()),
    "unset cairn_files",
  ].join("\n");
}
