//! Escapes text that another machine has chosen.

use std::fmt::{self, Write as _};

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

/// Shows `text` as [`str::escape_debug`] does, but keeps the combining marks, without which Hindi
/// or Thai cannot be read. A leading mark is escaped, as it would change the character before it.
#[must_use]
pub fn escape_unprintable(text: &str) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        text.char_indices().try_for_each(|(at, char)| {
            let is_mark = || char.general_category_group() == GeneralCategoryGroup::Mark;
            if at > 0 && !char.is_ascii() && is_mark() {
                f.write_char(char)
            } else {
                write!(f, "{}", char.escape_debug())
            }
        })
    })
}
