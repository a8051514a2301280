/**
 * What a client needs of the cluster: the S3 address of the node that served the page, and the log's
 * verifier key.
 */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ask } from "./feed.ts";

type Addresses = Readonly<Record<"S3 address" | "Verifier key", string | null | undefined>>;

/** `isReady` makes it ask again, since a node that starts does not know them yet. */
export function Addresses(props: { token: string | null; isReady: boolean }): JSX.Element {
  const [addresses, setAddresses] = useState<Addresses | null>(null);
  useEffect(() => {
    void Promise.all([
      ask<{ url: string | null }>("../s3/status", props.token),
      ask<{ log: { vkey: string } | null }>("../status", props.token),
    ]).then(([s3, status]) =>
      setAddresses({
        "S3 address": "kind" in s3 ? null : s3.url,
        "Verifier key": "kind" in status ? null : status.log?.vkey,
      }),
    );
  }, [props.token, props.isReady]);
  return (
    <dl class="panel" id="addresses">
      {Object.entries(addresses ?? {}).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd class="text">{value ?? "–"}</dd>
        </div>
      ))}
    </dl>
  );
}
