export function installTorchtitan(): string;
