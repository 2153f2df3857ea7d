/** Leaves room for a suffix within a file name's 255 bytes, at four bytes per character. */
const MAX_CHARS = 50;

/** The start of the names of a run's downloads. It needs no quoting in a shell. */
export function downloadStem(run: string, title: string | undefined): string {
  const words = title?.match(/[\p{L}\p{N}][\p{L}\p{M}\p{N}_]*/gu);
  return words ? [...words.join('-')].slice(0, MAX_CHARS).join('').replace(/-$/, '') : run;
}

/** The `Content-Disposition` of a download (RFC 6266). */
export function attachmentNamed(name: string): string {
  const ascii = name.replace(/[^\w.-]/gu, '_');
  return `attachment; filename="${ascii}"${ascii === name ? '' : `; filename*=UTF-8''${encodeURIComponent(name)}`}`;
}
