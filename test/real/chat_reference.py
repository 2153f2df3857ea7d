"""What `transformers` makes of a model folder. Reads a JSON request from standard input."""

import json
import sys

import transformers

request = json.load(sys.stdin)
tokenizer = transformers.AutoTokenizer.from_pretrained(request["folder"])
rendered = [
    tokenizer.apply_chat_template(
        chat["messages"],
        tools=chat.get("tools"),
        chat_template=request["template"],
        return_dict=True,
        return_assistant_tokens_mask=True,
    )
    for chat in request["chats"]
]
question = [{"role": "user", "content": request["question"]}]
asked = tokenizer.apply_chat_template(
    question, add_generation_prompt=True, return_tensors="pt", return_dict=True
)
model = transformers.AutoModelForCausalLM.from_pretrained(request["folder"])
written = model.generate(input_ids=asked["input_ids"], max_new_tokens=24, do_sample=False)
answer = {
    "chats": [{"ids": each["input_ids"], "mask": each["assistant_masks"]} for each in rendered],
    "answer": tokenizer.decode(written[0, asked["input_ids"].shape[1] :]),
}
print(json.dumps(answer))
