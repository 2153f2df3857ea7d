import pickle

from heliotrope.errors import HelioError


def test_an_error_keeps_its_fields_between_processes() -> None:
    copy = pickle.loads(pickle.dumps(HelioError("HELIO-4003", "The run is over.", "Join another.", "run-ended")))
    assert (copy.code, copy.subcode, str(copy)) == ("HELIO-4003", "run-ended", "The run is over. Join another.")
