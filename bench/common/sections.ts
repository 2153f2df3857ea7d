/**
 * The sections selected by `--only`, or all if it is empty. @returns undefined after printing an error for an unknown
 * name
 */
export function chosen<Section extends { readonly id: string }>(
  sections: readonly Section[],
  only: readonly string[],
): readonly Section[] | undefined {
  const known = sections.map(({ id }) => id);
  const unknown = only.filter((id) => !known.includes(id));
  if (unknown.length === 0) return sections.filter(({ id }) => only.length === 0 || only.includes(id));
  console.error(`Unknown section ${unknown.join(', ')}: --only takes ${known.join(', ')}.`);
  return undefined;
}
