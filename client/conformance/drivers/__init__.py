"""Drivers that need no build. Each is a program of its own."""
