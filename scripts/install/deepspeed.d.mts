export function installDeepSpeed(): string;
