/** The Python interpreter that has boto3, if there is one. */
export const PYTHON = ["python3", "/usr/bin/python3"].find(
  (python) => Bun.which(python) !== null && Bun.spawnSync([python, "-c", "import boto3"]).success,
);
