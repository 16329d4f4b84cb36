"""The sum server, which adds values from many devices without being able to read any of them."""
