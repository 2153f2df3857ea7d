"""`python classifier_pipeline.py TASK MODEL`: prints the scores of `transformers.pipeline` for JSON on stdin."""

import json
import sys

import transformers

task, model = sys.argv[1:]
classify = transformers.pipeline(task, model=model, dtype="float32")
options = {"top_k": None, "truncation": True} if task == "text-classification" else {"top_k": 1_000}
if classify.model.config.problem_type == "regression":
    options["function_to_apply"] = "none"
results = classify(json.load(sys.stdin), **options)
print(json.dumps([{each["label"]: each["score"] for each in result} for result in results]))
