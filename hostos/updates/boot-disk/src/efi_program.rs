//! Reads from a UEFI program what decides whether Secure Boot starts it. Nothing is verified here.
//!
//! shim and GRUB list their components in the section `.sbat`, each with a generation that a security fix raises. The
//! firmware stores a revocation level, which is a list of minimum generations, and any system that boots there may
//! raise it. shim refuses a program with a component below that level.

/// The size of an entry in a PE file's table of sections.
const SECTION_ENTRY: usize = 40;

/// The description of shim or GRUB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EfiProgram {
    generations: Vec<(String, u32)>,
}

impl EfiProgram {
    /// Reads a PE file. Returns `None` if it is malformed, or has no valid SBAT section.
    #[must_use]
    pub fn parse(file: &[u8]) -> Option<Self> {
        let header = file.get(number::<4>(file, 0x3c)?..)?.strip_prefix(b"PE\0\0")?;
        let (_, sections) = header.get(20..)?.split_at_checked(number::<2>(header, 16)?)?;
        let mut sections = sections.chunks_exact(SECTION_ENTRY).take(number::<2>(header, 2)?);
        let sbat = sections.find(|section| section.starts_with(b".sbat\0"))?;
        let content = file.get(number::<4>(sbat, 20)?..)?.get(..number::<4>(sbat, 16)?)?;
        let text = std::str::from_utf8(content.split(|byte| *byte == 0).next()?).ok()?;
        let generations: Vec<_> = text.lines().map(generation).collect::<Option<_>>()?;
        // The first line is the version of the format, and the second names the program.
        (generations.len() >= 2).then_some(Self { generations })
    }

    /// Returns the first component that is below its minimum in `level`, with its generation and that minimum.
    #[must_use]
    pub fn revoked_by<'a>(&self, level: &[(&'a str, u32)]) -> Option<(&'a str, u32, u32)> {
        level.iter().find_map(|&(component, minimum)| {
            let (_, own) = self.generations.iter().find(|(name, _)| name == component)?;
            (*own < minimum).then_some((component, *own, minimum))
        })
    }
}

fn generation(line: &str) -> Option<(String, u32)> {
    let mut fields = line.split(',');
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

/// Reads a little-endian number of `N` bytes.
fn number<const N: usize>(bytes: &[u8], offset: usize) -> Option<usize> {
    let field: &[u8; N] = bytes.get(offset..)?.first_chunk()?;
    Some(field.iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::efi_program;

    #[test]
    fn a_level_revokes_only_lower_generations_of_its_own_components() {
        let program = EfiProgram::parse(&efi_program("grub,9,Maker\ngrub.debian,4,Debian\n")).unwrap();
        assert_eq!(program.revoked_by(&[("shim", 20), ("grub", 9), ("grub.debian", 3)]), None);
        assert_eq!(program.revoked_by(&[("grub", 10)]), Some(("grub", 9, 10)));
        assert_eq!(program.revoked_by(&[("grub", 1), ("grub.debian", 5)]), Some(("grub.debian", 4, 5)));
    }

    #[test]
    fn a_malformed_program_has_no_description() {
        let file = efi_program("grub,9\n");
        assert!((0..file.len()).all(|length| EfiProgram::parse(&file[..length]).is_none()));
        assert_eq!(["", "grub,new\n"].map(|sbat| EfiProgram::parse(&efi_program(sbat))), [None, None]);
    }
}
