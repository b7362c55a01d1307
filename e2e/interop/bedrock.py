"""Calls Bedrock's Converse through the gateway with Amazon's SDK and a bearer key.

    python3 bedrock.py FOLDER URL CA KEY MODEL...

FOLDER has the packages of requirements-bedrock.txt, and the file CA has the authority of the gateway's certificate.
The program calls each model in turn, and prints a JSON list of the results. A model whose name ends in ".long" is
called with a stream.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

sys.path.insert(0, sys.argv[1])

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError


def converse(client: Any, model: str) -> dict[str, Any]:
    """Returns the status of one call, and the class and message of its exception."""
    try:
        answer = client.converse(modelId=model, messages=[{"role": "user", "content": [{"text": "Hi"}]}])
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        return {"status": status, "class": type(error).__name__, "message": error.response["Error"]["Message"]}
    return {"status": answer["ResponseMetadata"]["HTTPStatusCode"]}


def converse_stream(client: Any, model: str) -> dict[str, str]:
    """Returns the text of a stream, and the message of the exception that ends it."""
    text = ""
    try:
        for event in client.converse_stream(modelId=model, messages=[{"role": "user", "content": [{"text": "Hi"}]}])["stream"]:
            text += event["contentBlockDelta"]["delta"]["text"]
    except ClientError as error:
        return {"text": text, "message": error.response["Error"]["Message"]}
    return {"text": text}


def main() -> None:
    url, ca, key, *models = sys.argv[2:]
    # The SDK must not use the user's settings or credentials, nor contact anything but the gateway.
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        AWS_BEARER_TOKEN_BEDROCK=key, AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull
    )
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    client = boto3.client("bedrock-runtime", region_name="us-east-1", endpoint_url=url, verify=ca, config=config)
    print(json.dumps([(converse_stream if model.endswith(".long") else converse)(client, model) for model in models]))


if __name__ == "__main__":
    main()
