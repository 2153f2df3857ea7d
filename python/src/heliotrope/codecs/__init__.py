"""The number codecs, with which ranks encode their slices. The island has all other codecs."""
