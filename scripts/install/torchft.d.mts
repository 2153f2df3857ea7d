export function installTorchft(base: string): string;
