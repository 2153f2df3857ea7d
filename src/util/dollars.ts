/** Formats US dollars: $2,692,753, $26.40, $0.22, $0.0031. */
export function dollars(amount: number): string {
  if (amount === 0) return '$0';
  const cents = amount < 100 ? 2 : 0;
  // Amounts below ten cents keep two significant digits.
  const digits = Math.max(cents, 1 - Math.floor(Math.log10(amount)));
  return `$${amount.toLocaleString('en-US', { minimumFractionDigits: digits, maximumFractionDigits: digits })}`;
}
