export function installOldestPython(): string;
