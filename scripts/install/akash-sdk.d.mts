export function findAkashSdk(): string | undefined;
