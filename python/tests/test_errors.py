import pickle

from heliotrope.errors import HelioError


def test_an_error_keeps_its_fields_between_processes() -> None:
    error = HelioError("HELIO-4003", "It is over.", "Join another.", "run-ended")
    copy = pickle.loads(pickle.dumps(error))
    assert (copy.code, copy.subcode, str(copy)) == ("HELIO-4003", "run-ended", "It is over. Join another.")
