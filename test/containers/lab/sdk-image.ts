/** An image with `sdk-reader.ts`, whose container waits for `kubectl exec`. */
import { join } from "node:path";
import { $ } from "bun";
import type { LabNamespace } from "./namespace.ts";

export const READ = "/bun /reader.js";

export async function buildReaderImage(space: LabNamespace, image: string): Promise<void> {
  const source = $.escape(join(import.meta.dir, "sdk-reader.ts"));
  await space.must(`mkdir reader && cd reader && cp -L "$(command -v bun)" bun
    bun build --target bun --outfile reader.js ${source}
    printf '%s\\n' 'FROM debian:12-slim' 'COPY bun reader.js /' 'USER 1000' \\
      'ENV AWS_EC2_METADATA_DISABLED=true' 'CMD ["sleep", "infinity"]' > Dockerfile
    tar -c . | docker build --quiet --tag ${image} -
    lab push ${image}`);
}
