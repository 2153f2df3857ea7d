import pytest

from heliotrope.errors import HelioError
from heliotrope.island.state_machine import outer_of


def test_rejects_runs_that_share_optimizer_momentum() -> None:
    with pytest.raises(HelioError, match="shareMomentumEvery, which Python islands do not support"):
        outer_of({"outer": {"shareMomentumEvery": 3}})
