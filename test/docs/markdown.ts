/** Reads the parts of a Markdown page that test/docs.test.ts checks. */

export interface Block {
  readonly language: string;
  readonly text: string;
}

const FENCE = /^( *)```(\w*)\n(.*?)^ *```$/gms;

export const blocksOf = (page: string): Block[] =>
  [...page.matchAll(FENCE)].map(([, indent, language, text]) => ({
    language: language!,
    text: text!.replace(new RegExp(`^${indent}`, 'gm'), ''),
  }));

export const proseOf = (page: string): string => page.replace(FENCE, '');

export const codeSpansOf = (page: string): string[] =>
  [...proseOf(page).matchAll(/`([^`]+)`/g)].map(([, span]) => span!.replace(/\s+/g, ' '));

export const linksOf = (page: string): string[] =>
  [
    ...proseOf(page)
      .replace(/`[^`]+`/g, '')
      .matchAll(/\]\(([^)\s]+)\)/g),
  ].map(([, target]) => target!);

/** The anchors that GitHub gives to the headings. */
export function anchorsOf(page: string): string[] {
  const slugs = [...proseOf(page).matchAll(/^#+ (.*)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
  return slugs.map((slug, index) => {
    const repeats = slugs.slice(0, index).filter((other) => other === slug).length;
    return repeats === 0 ? slug : `${slug}-${repeats}`;
  });
}
