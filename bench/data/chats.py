"""Times `apply_chat_template` on sets of conversations, in one batch each. Usage: chats.py TOKENIZER FILE"""

import json
import sys
import time
from pathlib import Path

from transformers import AutoTokenizer

results = []
for chats in json.loads(Path(sys.argv[2]).read_text(encoding="utf-8")):
    tokenizer = AutoTokenizer.from_pretrained(sys.argv[1])
    conversations = [chat["messages"] for chat in chats]
    start = time.process_time()
    ids = tokenizer.apply_chat_template(conversations, return_dict=False)
    seconds = time.process_time() - start
    results.append({"cpuS": seconds, "tokens": sum(map(len, ids)), "idSum": sum(map(sum, ids))})
print(json.dumps(results))
