/** Quotes a string as one literal POSIX shell argument. */
export const posixQuote = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
