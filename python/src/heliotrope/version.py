"""The package version, equal to that of the Heliotrope release."""

VERSION = "0.7.0"
