"""Reads the mock Hub at HF_ENDPOINT with `huggingface_hub` and `datasets`. Used by hub-datasets.test.ts."""

import json
import sys

import datasets
import pyarrow as pa
import pyarrow.parquet as pq
from huggingface_hub import HfApi, HfFileSystem
from huggingface_hub.errors import RepositoryNotFoundError, RevisionNotFoundError

# Otherwise `datasets` also asks the data set viewer, which is another host.
datasets.config.USE_PARQUET_EXPORT = False


def write_chats(file: str) -> None:
    rows = [
        {
            "id": n,
            "messages": [{"role": "user", "content": f"Frage {n}"}, {"role": "assistant", "content": f"Grüße {n}"}],
            "source": "test",
        }
        for n in range(25)
    ]
    pq.write_table(pa.Table.from_pylist(rows), file, row_group_size=10, compression="zstd", write_page_index=True)


def error_of(repo: str, revision: str) -> str | None:
    try:
        HfApi().dataset_info(repo, revision=revision)
    except (RepositoryNotFoundError, RevisionNotFoundError) as error:
        return type(error).__name__
    return None


def read_hub(layouts: list[str]) -> dict[str, object]:
    splits = {
        f"{name}?config={config}&split={split}": [row["text"] for row in rows]
        for name in layouts
        for config in datasets.get_dataset_config_names(name)
        for split, rows in datasets.load_dataset(name, config, streaming=True).items()
    }
    commit = HfApi().dataset_info("sun/chats").sha
    with HfFileSystem().open(f"hf://datasets/sun/chats@{commit}/train.parquet", block_size=256) as file:
        chats = pq.ParquetFile(file).read(columns=["messages"]).to_pylist()
    errors = [error_of("sun/none", "main"), error_of("sun/chats", "v9")]
    return {"splits": splits, "commit": commit, "chats": chats, "errors": errors}


if sys.argv[1] == "write":
    write_chats(sys.argv[2])
else:
    print(json.dumps(read_hub(sys.argv[2:])))
