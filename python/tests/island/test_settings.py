import pytest

from heliotrope.errors import HelioError
from heliotrope.island.machine import outer_of


def test_refuses_a_run_whose_islands_average_their_momentum() -> None:
    with pytest.raises(HelioError, match="shareMomentumEvery, which PyTorch islands cannot do"):
        outer_of({"outer": {"shareMomentumEvery": 3}})
