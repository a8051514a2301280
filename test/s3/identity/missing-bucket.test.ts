/** A caller who has no right to a bucket cannot tell whether it exists. */
import { expect, test } from "bun:test";
import { ROUTES } from "../../../src/engine/s3/api/routes.ts";
import { signRaw } from "../cluster.ts";
import { Bench, policy, statement } from "./bench.ts";

const FORM = [
  ...["--b", 'Content-Disposition: form-data; name="key"', "", "k"],
  ...["--b", 'Content-Disposition: form-data; name="file"; filename="k"', "", "text", "--b--", ""],
].join("\r\n");
const HEADERS = {
  origin: "https://page.test",
  "access-control-request-method": "GET",
  "content-type": "multipart/form-data; boundary=b",
};
const MINIO = { region: "us-east-1", origins: ["*"], serviceHost: null };

for (const minio of [undefined, MINIO])
  test(`every route answers an outsider alike for a private and a missing bucket${minio ? ", as MinIO" : ""}`, async () => {
    const bench = Object.assign(new Bench(), { minio });
    const routes = [...ROUTES.keys()].filter((name) => name.includes(" /bucket"));
    expect(routes.length).toBeGreaterThan(50);
    for (const keys of [null, bench.standalone("guest", ["other:rwlda"])])
      for (const route of routes) {
        const [method, target] = route.split(" ");
        const answers = [];
        for (const bucket of ["docs", "none"]) {
          const path = target.replace("bucket", bucket);
          const request = { method, path, headers: HEADERS, body: method === "POST" ? FORM : "" };
          const isSigned = keys !== null && route !== "POST /bucket";
          answers.push(
            await bench.answer(isSigned ? signRaw("http://localhost", keys, request) : request),
          );
        }
        expect(answers[1], route).toEqual(answers[0]);
        if (method !== "OPTIONS") expect(answers[1].status, route).toBe(403);
      }
  });

test("only a key with a right to the name learns that a bucket is missing, also as a copy's source", async () => {
  const bench = new Bench();
  const writes = statement("Allow", "s3:PutObject", "docs/*");
  const reader = await bench.user("reader", writes, statement("Allow", "s3:GetObject", "none/*"));
  const told = [bench.root, reader, bench.standalone("granted", ["docs:w", "none/k*:r"])];
  const refused = [
    await bench.user("writer", writes),
    await bench.user("helper", writes, { Effect: "Allow", Action: "admin:ListUsers" }),
    await bench.assume(reader, policy(writes)),
    bench.standalone("guest", ["docs:w"]),
  ];
  const copy = { headers: { "x-amz-copy-source": "none/k" } };
  for (const keys of [...told, ...refused]) {
    const codes = [
      await bench.code(keys, "GET /none/k"),
      await bench.code(keys, "PUT /docs/k", copy),
    ];
    expect(codes).toEqual(Array(2).fill(told.includes(keys) ? "NoSuchBucket" : "AccessDenied"));
  }
});
