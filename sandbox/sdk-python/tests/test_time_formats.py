import re
import time
from datetime import datetime

import pytest
from caxton.libraries.time_formats import completed


def of_a_program(format, moment):
    """Like the C library of a compiled program, for the directives of these tests."""
    is_known = not re.search(r"%([-_0]?[klPQ]|\^)", format.replace("%%", ""))
    return time.strftime(format, moment) if is_known else ""


@pytest.mark.parametrize("hour", [0, 9, 12, 14])
@pytest.mark.parametrize("format", ["Due %B %d at %l:%M %p", "%-l%P", "%k|%0k|%-k", "%^a %%l 100%%", "%Y", ""])
def test_format_gives_the_text_of_linux(format, hour):
    moment = datetime(2026, 3, 5, hour, 7).timetuple()
    assert completed(of_a_program)(format, moment) == time.strftime(format, moment)


def test_unknown_directive_raises():
    with pytest.raises(ValueError, match="`%Q`"):
        completed(of_a_program)("%Y %Q")
