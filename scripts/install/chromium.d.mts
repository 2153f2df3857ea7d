/** The path of an installed Chromium or Chrome. HELIOTROPE_CHROMIUM overrides it. */
export function findChromium(): string | undefined;
