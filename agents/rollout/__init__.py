"""An optional agent: decides who votes while a new model is tried. The six owners do not import it."""
