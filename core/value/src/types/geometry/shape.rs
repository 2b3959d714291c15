//! The value of any geometric type, with its measures and conversions.

use std::f64::consts::{PI, SQRT_2, TAU};

use super::plane::{Equation, Point, Rectangle, Segment, is_zero};
use crate::types::bounds::check_size;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// The number of corners of a polygon that is cast from a circle.
const CIRCLE_CORNERS: i64 = 12;

/// A geometric value. A path and a polygon have at least one point.
pub(crate) enum Figure {
    Point(Point),
    Segment(Segment),
    Line(Equation),
    Box(Rectangle),
    /// The points, and whether the path is closed.
    Path(Vec<Point>, bool),
    Polygon(Vec<Point>),
    /// The center and the radius.
    Circle(Point, f64),
}

impl Figure {
    /// Returns the points of its formats.
    pub(crate) fn points(&self) -> Vec<Point> {
        match self {
            Self::Point(point) | Self::Circle(point, _) => vec![*point],
            Self::Segment(Segment(a, b)) | Self::Box(Rectangle { high: a, low: b }) => vec![*a, *b],
            Self::Line(_) => Vec::new(),
            Self::Path(points, _) | Self::Polygon(points) => points.clone(),
        }
    }

    /// Returns the segments of its outline.
    pub(crate) fn edges(&self) -> Vec<Segment> {
        if let Self::Box(rectangle) = self {
            let [a, b, c, d] = rectangle.corners();
            return vec![Segment(a, b), Segment(c, b), Segment(a, d), Segment(c, d)];
        }
        let points = self.points();
        let is_open = !matches!(self, Self::Polygon(_) | Self::Path(_, true));
        let pairs = points.last().into_iter().chain(&points).zip(&points);
        pairs.skip(is_open.into()).map(|(a, b)| Segment(*a, *b)).collect()
    }

    /// Returns the smallest rectangle around it.
    pub(crate) fn bounds(&self) -> Rectangle {
        if let Self::Circle(Point(x, y), radius) = *self {
            return Rectangle {
                high: Point(x + radius, y + radius),
                low: Point(x - radius, y - radius),
            };
        }
        let all = self.points().into_iter().map(|point| Rectangle { high: point, low: point });
        all.reduce(Rectangle::joined).unwrap_or_default()
    }

    /// Returns the mean of its points.
    pub(crate) fn center(&self) -> Point {
        let points = self.points();
        let mean = |of: fn(&Point) -> f64| points.iter().map(of).sum::<f64>() / points.len() as f64;
        Point(mean(|point| point.0), mean(|point| point.1))
    }

    pub(crate) fn length(&self) -> f64 {
        self.edges().into_iter().fold(0.0, |sum, edge| sum + edge.length())
    }

    pub(crate) fn area(&self) -> f64 {
        match self {
            Self::Box(Rectangle { high, low }) => (high.0 - low.0) * (high.1 - low.1),
            Self::Circle(_, radius) => radius * radius * PI,
            // The shoelace formula.
            _ => {
                self.edges()
                    .iter()
                    .fold(0.0, |sum, Segment(a, b)| sum + a.0 * b.1 - a.1 * b.0)
                    .abs()
                    / 2.0
            }
        }
    }

    /// Casts it to another geometric type. Fails with 22023 for an open path, and with 0A000 for a circle without an area.
    pub(crate) fn converted(self, to: u32) -> Result<Self, SqlError> {
        let center = self.center();
        Ok(match (self, to) {
            (_, oid::POINT) => Self::Point(center),
            (Self::Box(rectangle), oid::LSEG) => {
                Self::Segment(Segment(rectangle.high, rectangle.low))
            }
            (Self::Box(rectangle), oid::POLYGON) => Self::Polygon(rectangle.corners().into()),
            (Self::Box(rectangle), oid::CIRCLE) => {
                Self::Circle(center, center.distance(rectangle.high))
            }
            (Self::Circle(_, radius), oid::BOX) => {
                Self::Box(Self::Circle(center, radius / SQRT_2).bounds())
            }
            (Self::Circle(_, radius), oid::POLYGON) => {
                Self::regular(CIRCLE_CORNERS, center, radius)?
            }
            (figure, oid::BOX) => Self::Box(figure.bounds()),
            (Self::Polygon(points), oid::PATH) => Self::Path(points, true),
            (Self::Polygon(points), oid::CIRCLE) => {
                let sum: f64 = points.iter().map(|point| point.distance(center)).sum();
                Self::Circle(center, sum / points.len() as f64)
            }
            (Self::Path(points, true), oid::POLYGON) => Self::Polygon(points),
            (Self::Path(..), oid::POLYGON) => {
                let message = "open path cannot be converted to polygon";
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
            }
            (same, _) => same,
        })
    }

    /// Returns a regular polygon.
    pub(crate) fn regular(corners: i64, center: Point, radius: f64) -> Result<Self, SqlError> {
        if is_zero(radius) {
            let message = "cannot convert circle with radius zero to polygon";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        if corners < 2 {
            return Err(SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                "must request at least 2 points",
            ));
        }
        check_size(corners as usize * size_of::<Point>())?;
        work::charge(corners as u64);
        let corner =
            |angle: f64| Point(center.0 - radius * angle.cos(), center.1 + radius * angle.sin());
        Ok(Self::Polygon((0..corners).map(|at| corner(TAU / corners as f64 * at as f64)).collect()))
    }
}
