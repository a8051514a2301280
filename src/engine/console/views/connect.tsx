/**
 * How to connect a client to this node.
 */
import type { JSX } from "preact";
import { settingsScript } from "../../s3/api/client-settings.ts";
import { sendXhr } from "../api/send.ts";
import { fetchAbout, requireSession } from "../api/session.ts";
import { Await, Command, Copyable, Section, timeText } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";

type Connection = { readonly s3: string | null; readonly authority: string | null };

async function fetchConnection(): Promise<Connection> {
  const { s3, hasOwnAuthority } = await fetchAbout();
  const answer = hasOwnAuthority ? await sendXhr("GET", "ca-cert.pem", {}) : null;
  return { s3, authority: answer?.responseText ?? null };
}

function connectScript(url: string, authority: string | null): string {
  const { accessKey, secretKey, sessionToken } = requireSession();
  // A person from a provider has no other key than this temporary one.
  const key = sessionToken ? { secretKey, sessionToken } : { secretKey: "YOUR-SECRET-KEY" };
  const alias = sessionToken
    ? `export MC_HOST_cairn="${url.replace("//", () => "//$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY:$AWS_SESSION_TOKEN@")}"`
    : 'unset MC_HOST_cairn\nmc alias set cairn "$S3_ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"';
  return `${settingsScript({ url, accessKey, ...key, authority })}\n\naws s3 ls\n${alias}`;
}

export function Connect(): JSX.Element {
  const { expiresMs } = requireSession();
  return (
    <Section title="Connect a client">
      <p>
        Any S3 client works, with path-style addressing and any region. Unless s3.publicUrl is set,
        this is the node's own S3 address. Behind a proxy or a published port, use that address
        instead.
      </p>
      {expiresMs && (
        <p class="note">
          This is your temporary key. Keep it secret. It has your rights until {timeText(expiresMs)}
          , and ends earlier if you sign out, or 10 s after you close this tab.
        </p>
      )}
      <Await for={useLoad(fetchConnection)}>
        {({ s3, authority }) => (
          <>
            {authority !== null && (
              <p class="note warn">
                Every client must trust this cluster's own certificate authority. The script below
                sees to that in its shell, for aws, boto3, mc, rclone, restic and curl.{" "}
                <a href="ca-cert.pem" download="ca-cert.pem">
                  Download ca-cert.pem
                </a>
                . If your browser does not trust this page, compare it with what{" "}
                <Command line="cairn tls ca" /> prints.
              </p>
            )}
            {s3 === null ? (
              <p>This node has no S3 port.</p>
            ) : (
              <Copyable text={connectScript(s3, authority)} />
            )}
          </>
        )}
      </Await>
    </Section>
  );
}
