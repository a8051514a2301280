/** OpenTofu's AWS provider keeps a bucket's website. Its package is large, so only the campaign has it. */
import { expect, test } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { liveCluster } from "../../cluster/cluster.ts";
import { must } from "../../cluster/members.ts";

/** A folder of providers, as `tofu init -plugin-dir` takes it. */
const PLUGINS = process.env["TOFU_PLUGINS"] ?? "";
const live = liveCluster(60_000);

const configuration = (): string => `
variable "error_page" { default = "404.html" }
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}
provider "aws" {
  region                      = "us-east-1"
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
  endpoints { s3 = "${live.node(0).s3}" }
}
resource "aws_s3_bucket_website_configuration" "site" {
  bucket = "site"
  index_document { suffix = "index.html" }
  error_document { key = var.error_page }
  routing_rule {
    condition { key_prefix_equals = "docs/" }
    redirect { replace_key_prefix_with = "guide/" }
  }
}
resource "aws_s3_bucket_website_configuration" "www" {
  bucket = "www.example.test"
  redirect_all_requests_to {
    host_name = "example.test"
    protocol  = "https"
  }
}`;

test.skipIf(Bun.which("tofu") === null || !existsSync(PLUGINS))(
  "OpenTofu (TOFU_PLUGINS): a website is made, changed and destroyed, and its hosts are no drift",
  async () => {
    const { folder } = live.bench;
    const env = {
      PATH: process.env["PATH"],
      HOME: folder,
      AWS_ACCESS_KEY_ID: live.ready.s3.accessKey,
      AWS_SECRET_ACCESS_KEY: live.ready.s3.secretKey,
      AWS_ENDPOINT_URL: live.node(0).s3,
      AWS_EC2_METADATA_DISABLED: "true",
      CHECKPOINT_DISABLE: "1",
    };
    const tofu = async (...words: string[]): Promise<void> => {
      const ran = await Bun.$`tofu ${words} -no-color 2>&1`.cwd(folder).env(env).quiet().nothrow();
      expect(ran.exitCode, ran.text()).toBe(0);
    };
    const website = (...words: string[]) => live.run("s3", "bucket", "website", ...words, "--json");
    await Bun.write(join(folder, "main.tf"), configuration());
    for (const bucket of ["site", "www.example.test"])
      await must(live, "s3", "bucket", "create", bucket);
    await tofu("init", `-plugin-dir=${PLUGINS}`);
    await tofu("apply", "-auto-approve");
    await website("site", "--host", "example.test");
    await tofu("plan", "-detailed-exitcode");
    await tofu("apply", "-auto-approve", "-var=error_page=gone.html");
    expect(JSON.parse((await website("site")).stdout).website).toEqual({
      IndexDocument: { Suffix: "index.html" },
      ErrorDocument: { Key: "gone.html" },
      RoutingRules: [
        { Condition: { KeyPrefixEquals: "docs/" }, Redirect: { ReplaceKeyPrefixWith: "guide/" } },
      ],
      Hosts: ["example.test"],
    });
    await tofu("destroy", "-auto-approve");
    expect((await website("site")).status).toBe(3);
  },
  300_000,
);
