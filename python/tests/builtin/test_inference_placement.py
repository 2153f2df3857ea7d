"""Where inference holds the weights of an 8 B model. The free memory is assumed, not measured."""

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
from heliotrope.engine.inference import place_weights  # noqa: E402
from heliotrope.errors import HelioError  # noqa: E402

SIZES = {"stored": 32.8e9, "bfloat16": 16.4e9, "int8": 8.2e9, "nf4": 5.2e9}


def placed(**free_gb):
    device, storage = place_weights(SIZES, torch.device("cuda"), lambda each: 1e9 * free_gb[each.type])
    return device.type, storage


def test_takes_the_most_precise_storage_that_fits_the_gpu():
    assert [placed(cuda=gb, cpu=64) for gb in (80, 24, 12, 7.5)] == [("cuda", each) for each in SIZES]


def test_falls_back_to_the_cpu_and_then_says_what_it_needs():
    assert placed(cuda=4, cpu=28) == ("cpu", "bfloat16")
    with pytest.raises(HelioError, match=r"needs 6\.9 GB .* 3\.0 GB are free"):
        placed(cuda=4, cpu=3)


def test_a_gpu_streams_before_the_cpu_takes_over():
    def streamed(**free_gb):
        device, storage = place_weights(SIZES, torch.device("cuda"), lambda d: 1e9 * free_gb[d.type], 1.5e9)
        return device.type, storage

    assert streamed(cuda=4, cpu=28) == ("cuda", "nf4")
    assert streamed(cuda=1, cpu=28) == ("cpu", "bfloat16")
    assert streamed(cuda=1, cpu=3) == ("cpu", "nf4")
    with pytest.raises(HelioError, match=r"needs 2\.0 GB"):
        streamed(cuda=1, cpu=1)
