"""Prints what TensorBoard's own reader finds in a folder of event files, as JSON."""

import json
import sys

from tensorboard.backend.event_processing.plugin_event_accumulator import EventAccumulator
from tensorboard.plugins.hparams.metadata import parse_session_start_info_plugin_data
from tensorboard.util.tensor_util import make_ndarray

events = EventAccumulator(sys.argv[1], size_guidance={"tensors": 0})
events.Reload()
scalars = {
    tag: [[event.step, make_ndarray(event.tensor_proto).item()] for event in events.Tensors(tag)]
    for tag in events.PluginTagToContent("scalars")
}
(content,) = events.PluginTagToContent("hparams").values()
hparams = parse_session_start_info_plugin_data(content).hparams
print(
    json.dumps(
        {
            "scalars": scalars,
            "hparams": {key: getattr(value, value.WhichOneof("kind")) for key, value in hparams.items()},
            "text": make_ndarray(events.Tensors("args/text_summary")[-1].tensor_proto).item().decode(),
        }
    )
)
